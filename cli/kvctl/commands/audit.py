"""kvctl audit"""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

import click

from kvctl import library
from kvctl.arguments.parameters import POSITIVE
from kvctl.cluster.audit_log import entries_from, exported, write_export
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.input_output import INPUT, OUTPUT
from kvctl.printing.output import Columns, show, show_each
from kvctl.process.files import STDOUT, open_input
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import cell_option, each_cell, fail_if_incomplete
from kvraft.api.audit_chains import chain_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvraft.backup.audit_files import Line

    _Row = tuple[int | None, library.AuditEntry]
    """An entry and its cell, which is None if the cluster is not sharded."""

_COLUMNS: Columns[_Row] = {
    "REVISION": lambda row: row[1].revision,
    "TIME": lambda row: row[1].time,
    "PRINCIPAL": lambda row: row[1].principal or "-",
    "ACTION": lambda row: row[1].action,
    "SUBJECT": lambda row: row[1].subject or row[1].user_id_sha256.hex()[:16],
    "NOTE": lambda row: row[1].note,
}
_SHARDED_COLUMNS: Columns[_Row] = {"CELL": lambda row: row[0], **_COLUMNS}


@click.group(cls=CommandGroup)
def audit() -> None:
    """List, export and verify the audit log.

    The audit log records exports, deletions, logouts, permission changes and cluster operations. Entries are
    chained by hashes, so modified or missing ones are detectable. The cluster retains each principal's last
    10,000 deletions or logouts per method, and the last 100,000 other entries. Each cell of a sharded cluster
    has its own log, and the commands cover all cells.

    \b
    kvctl audit list
    kvctl audit export -f audit.jsonl
    kvctl audit verify audit.jsonl
    """


@audit.command("list", cls=Command)
@click.option("--user", "user_id", metavar="USER", help="Show only entries about this user.")
@click.option(
    "--limit",
    type=POSITIVE,
    default=100,
    show_default=True,
    metavar="N",
    help="Maximum number of entries to show.",
)
@cell_option
def list_(settings: Settings, *, user_id: str | None, limit: int, cell_id: int | None) -> None:
    """List audit entries, newest first.

    Entries store only the SHA-256 hash of a user ID. --user hashes its argument to find them.

    \b
    kvctl audit list --user alice
    """
    wanted = None if user_id is None else hashlib.sha256(user_id.encode()).digest()
    rows: list[_Row] = []
    unavailable: list[int] = []
    with connect(settings) as client:
        for found_in, own in each_cell(settings, client, cell_id):
            matching = (
                each for each in own.admin.all_audit_entries() if wanted in (None, each.user_id_sha256)
            )
            try:
                rows += ((found_in, each) for _, each in zip(range(limit), matching, strict=False))
            except (library.DeadlineExceeded, library.Unavailable):
                if found_in is None or cell_id is not None:
                    raise
                unavailable.append(found_in)
    if len({found_in for found_in, _ in rows}) > 1:
        rows.sort(key=lambda row: row[1].time, reverse=True)
    if settings.as_json:
        show_each(settings, (exported(*row) for row in rows[:limit]), {})
    else:
        is_sharded = any(found_in is not None for found_in, _ in rows)
        show_each(settings, rows[:limit], _SHARDED_COLUMNS if is_sharded else _COLUMNS)
    fail_if_incomplete(unavailable)


@audit.command(cls=Command)
@click.option(
    "--since",
    type=int,
    default=0,
    metavar="REVISION",
    help="Export only entries after this revision (default: all).",
)
@click.option("-f", "--file", type=OUTPUT, help="Write to this file, which is replaced only on success.")
@cell_option
def export(settings: Settings, *, since: int, file: Path | None, cell_id: int | None) -> None:
    """Print audit entries as JSON Lines, oldest first.

    On a sharded cluster, the cells follow one another, and --since requires --cell. Nothing is written
    unless every cell was read. Prefer --file: a shell empties the target of '>' even if the export fails.

    Each line also has the fields line, lines and checksum, by which 'kvctl audit verify' and 'kvraft restore'
    detect a truncated or edited file. The export of an empty log is one line with the action "none".

    \b
    kvctl audit export -f audit.jsonl
    kvctl audit export --since 1234 >> audit.jsonl
    """
    settings.output = "json"
    rows: list[_Row] = []
    with connect(settings) as client:
        for each, own in each_cell(settings, client, cell_id):
            if since and each != cell_id and each is not None:
                raise click.UsageError(
                    "the cluster is sharded, and revisions are per cell: --since requires --cell"
                )
            rows += ((each, entry) for entry in entries_from(own, since))
    if file not in (None, STDOUT) or not since or any(entry.revision > since for _, entry in rows):
        write_export(file, rows, since)


@audit.command(cls=Command)
@click.argument("file", required=False, type=INPUT)
@cell_option
def verify(settings: Settings, *, file: Path | None, cell_id: int | None) -> None:
    """Verify the hash chain of the audit log.

    With a FILE written by 'kvctl audit export', also checks the cluster's log against the exported entries.
    Exits with code 1 if an entry is modified or missing, or the file is edited, truncated or empty. Export
    regularly: anyone who controls all nodes can rewrite entries that have not been exported.

    \b
    kvctl audit verify audit.jsonl
    """
    from kvraft.client.users.admin import first_broken

    saved = [] if file is None else _read_export(file)
    with connect(settings) as client:
        logs = {each: entries_from(own, 0) for each, own in each_cell(settings, client, cell_id)}
    if saved and not {line.cell_id or 0 for line in saved} & {each or 0 for each in logs}:
        _fail(f"{file} has no entries of the cells that were checked")
    for each, entries in logs.items():
        prefix = "" if each is None else f"cell {each}: "
        broken = first_broken(entries) or _missing(entries, saved, each or 0)
        if broken is not None:
            _fail(f"{prefix}entry {broken} was modified, or the previous entry is missing")
        newest = entries[-1] if entries else None
        summary = {
            **({} if each is None else {"cell_id": each}),
            "entries": len(entries),
            "revision": newest.revision if newest else 0,
            "sha256": newest.sha256.hex() if newest else "",
        }
        show(settings, summary, f"{prefix}{len(entries)} entries verified; the newest is {summary['sha256']}")


def _read_export(file: Path) -> list[Line]:
    from kvraft.backup import audit_files
    from kvraft.backup.errors import BackupError

    try:
        with open_input(file) as opened:
            lines = audit_files.read(file, opened)
    except BackupError as error:
        _fail(str(error))
    for number, line in lines:
        if not line.sha256:
            _fail(f"line {number} of {file} is not an entry written by 'kvctl audit export'")
    return [line for _, line in lines]


def _fail(problem: str) -> NoReturn:
    click.echo(problem, err=True)
    raise click.exceptions.Exit(1)


def _missing(entries: Sequence[library.AuditEntry], saved: Sequence[Line], cell_id: int) -> int | None:
    """Returns the revision of the first exported entry that the log lacks and should still have."""
    hashes = {entry.revision: entry.sha256 for entry in entries}
    oldest = {
        chain_of(entry.action, entry.principal, entry.subject): entry.revision if entry.previous_sha256 else 0
        for entry in reversed(entries)
    }
    for line in saved:
        if (
            (line.cell_id or 0) == cell_id
            and line.revision >= oldest.get(line.chain, 0)
            and hashes.get(line.revision) != line.sha256
        ):
            return line.revision
    return None
