"""kvctl audit"""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import TYPE_CHECKING

import click

from kvctl.connection import connect
from kvctl.groups import CommandGroup
from kvctl.output import Columns, show, show_each
from kvctl.parameters import POSITIVE
from kvctl.settings import Command, Settings, pass_settings
from kvraft.api import text_files

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvraft.client import AuditEntry, SyncClient

_COLUMNS: Columns[AuditEntry] = {
    "REVISION": lambda each: each.revision,
    "TIME": lambda each: each.time,
    "BY": lambda each: each.principal or "-",
    "ACTION": lambda each: each.action,
    "ABOUT": lambda each: each.subject or each.user_id_sha256.hex()[:16],
    "NOTE": lambda each: each.note,
}
_USER = click.option("--user", "user_id", metavar="USER", help="Show only entries about this user.")
_LIMIT = click.option(
    "--limit",
    type=POSITIVE,
    default=100,
    show_default=True,
    metavar="N",
    help="Maximum number of entries to show.",
)


@click.group(cls=CommandGroup)
def audit() -> None:
    """List, export and verify the audit log.

    The audit log records user exports and erasures, permission changes and cluster administration. Each entry
    contains the hash of the previous one, so modified or missing entries are detectable. The cluster retains
    the last 100,000 entries.

    \b
    kvctl audit list
    kvctl audit export >> audit.jsonl
    kvctl audit verify audit.jsonl
    """


@audit.command("list", cls=Command)
@_USER
@_LIMIT
@pass_settings
def list_(settings: Settings, *, user_id: str | None, limit: int) -> None:
    """List audit entries, newest first.

    Entries store only the SHA-256 hash of a user ID. --user hashes its argument to find them.

    \b
    kvctl audit list --user alice
    """
    show_each(settings, _newest(settings, user_id, limit), _COLUMNS)


@click.command("audit", cls=Command, hidden=True)
@_USER
@_LIMIT
@pass_settings
def user_audit(settings: Settings, *, user_id: str | None, limit: int) -> None:
    """List audit entries in the format of version 0.1.0.

    This is a compatibility alias for 'kvctl audit list'.

    \b
    kvctl user audit --user alice
    """
    columns: Columns[AuditEntry] = {
        **{name: _COLUMNS[name] for name in ("REVISION", "TIME", "ACTION")},
        "USER SHA-256": lambda each: each.user_id_sha256.hex()[:16],
        "NOTE": _COLUMNS["NOTE"],
    }
    show_each(settings, _newest(settings, user_id, limit), columns)


def _newest(settings: Settings, user_id: str | None, limit: int) -> list[AuditEntry]:
    wanted = None if user_id is None else hashlib.sha256(user_id.encode()).digest()
    entries: list[AuditEntry] = []
    with connect(settings) as client:
        for entry in client.admin.all_audit_entries():
            if wanted in (None, entry.user_id_sha256):
                entries.append(entry)
            if len(entries) == limit:
                break
    return entries


@audit.command(cls=Command)
@click.option(
    "--since",
    type=int,
    default=0,
    metavar="REVISION",
    help="Export only entries after this revision (default: all).",
)
@pass_settings
def export(settings: Settings, *, since: int) -> None:
    """Print audit entries as JSON Lines, oldest first.

    \b
    kvctl audit export --since 1234 >> audit.jsonl
    """
    settings.output = "json"
    with connect(settings) as client:
        show_each(settings, _after(client, since), _COLUMNS)


@audit.command(cls=Command)
@click.argument("file", required=False, type=click.Path(exists=True, dir_okay=False, path_type=Path))
@pass_settings
def verify(settings: Settings, *, file: Path | None) -> None:
    """Verify the hash chain of the audit log.

    With a FILE written by 'kvctl audit export', also checks the cluster's log against the exported entries.
    Exits with code 1 if an entry is modified or missing. Export regularly: anyone who controls all nodes can
    rewrite entries that have not been exported.

    \b
    kvctl audit verify audit.jsonl
    """
    from kvraft.client.users.admin import first_broken

    with connect(settings) as client:
        entries = _after(client, 0)
    broken = first_broken(entries) or (_missing(entries, file) if file is not None else None)
    if broken is not None:
        click.echo(f"entry {broken} was modified, or the previous entry is missing", err=True)
        raise click.exceptions.Exit(1)
    newest = entries[-1] if entries else None
    summary = {
        "entries": len(entries),
        "revision": newest.revision if newest else 0,
        "sha256": newest.sha256.hex() if newest else "",
    }
    show(settings, summary, f"{len(entries)} entries verified; the newest is {summary['sha256']}")


def _after(client: SyncClient, revision: int) -> Sequence[AuditEntry]:
    """Entries after a revision, oldest first."""
    entries: list[AuditEntry] = []
    for entry in client.admin.all_audit_entries():
        if entry.revision <= revision:
            break
        entries.append(entry)
    return entries[::-1]


def _missing(entries: Sequence[AuditEntry], file: Path) -> int | None:
    """The revision of the first exported entry that is another one now. Those that are too old to be kept are
    passed over."""
    hashes = {entry.revision: entry.sha256.hex() for entry in entries}
    oldest = entries[0].revision if entries else 0
    for number, line in text_files.read_lines(file):
        try:
            exported = json.loads(line)
            revision, sha256 = int(exported["revision"]), str(exported["sha256"]).lower()
        except (ValueError, TypeError, KeyError, RecursionError):
            raise click.UsageError(
                f"line {number} of {file} is not an entry written by 'kvctl audit export'"
            ) from None
        if revision >= oldest and hashes.get(revision) != sha256:
            return revision
    return None
