"""The output of `kvraft inspect`, `recover` and `restore`."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import click
from rich.console import Console
from rich.filesize import decimal
from rich.table import Table
from rich.text import Text

from kvraft.api import text_files
from kvraft.api.invitation import Invitation
from kvraft.api.limits import NUMBER_MAX
from kvraft.backup.archive.store import open_store
from kvraft.backup.erasures import lists_in
from kvraft.backup.errors import AmbiguousError, BackupError
from kvraft.config.settings import ServerConfig
from kvraft.machine import features
from kvraft.machine.errors import UnknownCommandError
from kvraft.media.settings import S3_SCHEME
from kvraft.node.protocols import levels
from kvraft.process import exit_codes
from kvraft.raft.configuration import Configuration
from kvraft.restore import point_in_time, restoring, survivors
from kvraft.restore.inspection import Found, Log, Unreadable, inspect
from kvraft.restore.new_cluster import NewCluster, found_cluster
from kvraft.restore.options import Options
from kvraft.restore.restoring import Restored
from kvraft.storage.errors import CorruptionError, DataDirectoryError, StorageError

WORDS = "acknowledged writes may be lost"
"""The confirmation that an operator must type to create a new cluster from a survivor."""
_CHANGES_SHOWN = 50
"""Except in a dry run, which lists all."""
_FINALIZE = """\
This cell keeps the feature level of its data, which an earlier release wrote. Once all cells have rejoined
and all their nodes are running, run `kvctl upgrade finalize`. Until then, the cell serves nothing."""
_SHARDED_WARNING = """
In a sharded cluster below feature level 3, lost changes can also stop delivery between this cell and the
others. Prefer to restore all cells from a backup (docs/operating/recovery.md).
"""


def show_directories(paths: Sequence[Path], *, as_json: bool, reads_all: bool) -> int:
    """Describes data directories, and recommends one to recover from. Returns the exit code."""
    found = [inspect(path, reads_all=reads_all) for path in paths]
    chosen = survivors.survivor(found) if len(found) > 1 else None
    if as_json:
        source = None if chosen is None else survivors.log_source(found, chosen)
        for each in found:
            is_source = source is not None and each.log is source
            click.echo(json.dumps(_object_of(each, is_survivor=each is chosen) | {"log_source": is_source}))
    else:
        _print_table(_row_of(each) for each in found if isinstance(each, Found))
        for each in found:
            if isinstance(each, Unreadable):
                click.echo(f"{each.path}: {each.problem}")
                if each.log is not None:
                    click.echo(f"{each.path}: its log is readable up to {_last_entry(each.log)}")
                continue
            if each.has_mismatch:
                click.echo(survivors.mismatch_warning(each))
            if each.history_problem:
                click.echo(f"{each.path}: {each.history_problem}")
                click.echo(f"{each.path}: its keys and messages are intact, and `kvraft recover` can use it")
        if len(found) > 1:
            click.echo(survivors.advice(found, chosen))
    return max(map(_exit_code_of, found), default=exit_codes.OK)


def _exit_code_of(each: Found | Unreadable) -> int:
    if isinstance(each, Unreadable):
        return each.exit_code
    return exit_codes.CORRUPTION if each.history_problem else exit_codes.OK


def _row_of(node: Found) -> Mapping[str, str]:
    return {
        "DIRECTORY": str(node.path),
        "CLUSTER": f"{node.identity.cluster_name} {node.identity.cluster_id:016x}",
        "NODE": str(node.identity.node_id),
        "INCARNATION": f"{node.identity.incarnation:016x}",
        "TERM": str(node.term),
        "LAST": f"{node.last_index} of term {node.last_term}",
        "APPLIED": str(node.applied.index),
        "REVISION": str(node.revision),
        "DIGEST": "diverged" if node.is_diverged else f"{node.applied.digest & NUMBER_MAX:016x}",
        "MEMBERS": _members(node.configuration),
        "LEVEL": str(node.configuration.level),
        "LOG": decimal(node.log_bytes),
        "STATE": decimal(node.state_bytes),
        "FORMAT": str(node.data_format),
    }


def _object_of(each: Found | Unreadable, *, is_survivor: bool) -> dict[str, object]:
    if isinstance(each, Unreadable):
        log = {"last_index": each.log.last_index, "last_term": each.log.last_term} if each.log else {}
        return {"directory": str(each.path), "problem": each.problem, **log}
    identity = each.identity
    return {
        "directory": str(each.path),
        "data_format": each.data_format,
        "cluster_name": identity.cluster_name,
        "cluster_id": f"{identity.cluster_id:016x}",
        "node_id": identity.node_id,
        "incarnation": f"{identity.incarnation:016x}",
        "term": each.term,
        "first_index": each.base_index + 1,
        "last_index": each.last_index,
        "last_term": each.last_term,
        "applied_index": each.applied.index,
        "revision": each.revision,
        "state_digest": f"{each.applied.digest & NUMBER_MAX:016x}",
        "diverged": each.is_diverged,
        "rows_checked": each.rows,
        "history_problem": each.history_problem or None,
        "torn_bytes": each.recovered.torn_bytes,
        "log_bytes": each.log_bytes,
        "state_bytes": each.state_bytes,
        "feature_level": each.configuration.level,
        "members": json.loads(each.configuration.encode())["members"],
        "survivor": is_survivor,
    }


def _last_entry(log: Log) -> str:
    return f"entry {log.last_index} of term {log.last_term}"


def _members(configuration: Configuration) -> str:
    voters = ",".join(map(str, configuration.voters))
    learners = ",".join(map(str, configuration.learners))
    return f"{voters} and learners {learners}" if learners else voters


def _print_table(rows: Iterable[Mapping[str, str]]) -> None:
    """Never cut, however narrow the terminal."""
    filled = list(rows)
    if filled:
        table = Table(*filled[0], box=None, pad_edge=False, header_style="bold")
        for row in filled:
            table.add_row(*(Text(cell) for cell in row.values()))
        Console(file=sys.stdout, width=10_000).print(table)


def recover(path: Path, words: str | None, config: ServerConfig | None, log_from: Path | None = None) -> int:
    """Creates a new cluster from a survivor, once the operator confirms the risk. Returns the exit code."""
    node = inspect(path)
    if isinstance(node, Unreadable):
        return _refused(node.problem, node.exit_code)
    other = node if log_from is None else inspect(log_from)
    if isinstance(other, Unreadable) and other.log is None:
        return _refused(other.problem, other.exit_code)
    assert other.log is not None
    if problem := survivors.obstacle(other.log, node):
        return _refused(f"{problem}; nothing was changed", exit_codes.DATA_DIRECTORY_REFUSED)
    source = survivors.log_source([other], node)
    click.echo(_warning(node, source))
    if node.has_mismatch:
        click.echo(survivors.mismatch_warning(node))
    if words is None:
        words = click.prompt(f"Type '{WORDS}' to continue", default="", show_default=False)
    if words.strip() != WORDS:
        return _refused(f"the confirmation '{WORDS}' was not entered; nothing was changed", exit_codes.USAGE)
    try:
        founded = found_cluster(
            path, config, None if source is node else source, accepts_mismatch=node.has_mismatch
        )
    except DataDirectoryError as error:
        return _refused(str(error), exit_codes.DATA_DIRECTORY_REFUSED)
    except CorruptionError as error:
        return _refused(str(error), exit_codes.CORRUPTION)
    except (StorageError, OSError) as error:
        return _refused(f"{error}. Fix the problem and run this command again", exit_codes.STORAGE_FAILURE)
    except UnknownCommandError as error:
        return _refused(str(error), exit_codes.UNKNOWN_COMMAND)
    click.echo(_what_next(founded))
    return exit_codes.OK


def restore(file: Path, config: ServerConfig, key_file: Path | None, options: Options) -> int:
    """Makes the data directory of the first node of a new cluster. Returns the exit code."""

    def run() -> Restored:
        return restoring.restore(
            file, config, None if key_file is None else text_files.read_key(key_file), options
        )

    return _report(run, str(file), config, options)


def restore_until(
    location: str, config: ServerConfig, until_ms: int | None, key_file: Path, options: Options
) -> int:
    """Like `restore`, from the log archive in a directory or bucket. Without `until_ms`, to its end."""
    store = open_store(location, config.cluster_name, config.backup_s3_endpoint, config.backup_s3_region)

    def run() -> Restored:
        lists = [*options.erasures, *_lists_beside_archive(location, config.cluster_name, options)]
        key = text_files.read_key(key_file)
        return point_in_time.restore(store, config, key, until_ms, replace(options, erasures=lists))

    return _report(run, str(store), config, options)


def _lists_beside_archive(location: str, cluster_name: str, options: Options) -> list[Path]:
    """Returns the erasure lists of scheduled backups, which are written even while the archive is off or
    failing. Raises OSError if there may be some that cannot be found."""
    if location.startswith(S3_SCHEME):
        return []
    try:
        return lists_in([Path(location)] if Path(location).is_dir() else [], cluster_name, is_required=False)
    except OSError:
        if options.accept_resurrection:
            return []
        raise


def _report(run: Callable[[], Restored], source: str, config: ServerConfig, options: Options) -> int:
    if not config.initial_members:
        return _refused("a restore requires initial_members", exit_codes.USAGE)
    try:
        restored = run()
    except AmbiguousError as error:
        return _refused(f"{source}: {error}; nothing was changed\n{error.choices}".rstrip(), exit_codes.USAGE)
    except BackupError as error:
        return _refused(f"{source}: {error}; nothing was changed", exit_codes.CORRUPTION)
    except DataDirectoryError as error:
        return _refused(str(error), exit_codes.DATA_DIRECTORY_REFUSED)
    except text_files.TextFileError as error:
        return _refused(str(error), exit_codes.USAGE)
    except (StorageError, OSError) as error:
        return _refused(f"{error}. Fix the problem and run this command again", exit_codes.STORAGE_FAILURE)
    for warning in restored.warnings:
        click.echo(f"kvraft: warning: {warning}", err=True)
    if widening := [each.text for each in restored.repeated if each.widens]:
        click.echo(
            f"kvraft: warning: the restore repeats later changes that widen access ({len(widening):,}), such "
            f"as: {widening[0]}. If an intruder may have made them, restore with --skip-later",
            err=True,
        )
    if options.is_dry_run:
        click.echo(f"{_plan(restored, None)}\n\nThis was a dry run: nothing was changed.")
    else:
        click.echo(_what_was_restored(restored, config))
    return exit_codes.OK


def _plan(restored: Restored, changes_max: int | None) -> str:
    """Says whose data it is, up to which time, what it lacks, and what is repeated."""
    backup, origin, end = restored.backup, restored.origin, restored.archive_end
    time = backup.clock.isoformat(timespec="milliseconds")
    lines = [
        f"History {origin.parent_id:016x} up to {time}, revision {backup.revision}.",
        f"Lost: the writes after that time, which was {_age(backup.clock)} ago. Users erased again: "
        f"{restored.erased_users}.",
    ]
    for verb, changes in (("repeated", restored.repeated), ("left out", restored.skipped)):
        shown = sorted(changes, key=lambda each: not each.widens)[:changes_max]
        lines += [f"Later changes that are {verb}: {len(changes):,}"] if changes else []
        lines += [f"  {each.text}{' (widens access)' if each.widens else ''}" for each in shown]
        if more := len(changes) - len(shown):
            lines.append(f"  and {more:,} more, which --dry-run lists")
    if end is not None:
        lines.append(f"""\
The archive ends at {end.isoformat(timespec="seconds")}, {_age(end)} ago. If the cell ran longer, it was
stalled or its newest files are missing: later writes and logouts are lost (see --delete-push-tokens).""")
    else:
        lines.append("Later logouts are lost, so those devices can get alerts (see --delete-push-tokens).")
    return "\n".join(lines)


def _age(time: datetime) -> timedelta:
    return timedelta(seconds=max(0, int((datetime.now(UTC) - time).total_seconds())))


def _what_was_restored(restored: Restored, config: ServerConfig) -> str:
    backup, identity, rejoin = restored.backup, restored.identity, restored.must_rejoin
    others = [str(node_id) for node_id in sorted(config.initial_members) if node_id != config.node_id]
    text = f"""\
Cluster {identity.cluster_name} ({identity.cluster_id:016x}) starts with node {identity.node_id} at revision \
{restored.revision}, restored from cluster
{backup.cluster_name} ({backup.cluster_id:016x}) at revision {backup.revision}, \
{backup.clock.isoformat(timespec="seconds")}.
{_plan(restored, _CHANGES_SHOWN)}

1. Start node {identity.node_id}.{"" if backup.cell or rejoin else " It serves requests immediately."}"""
    if others:
        text += f"""
2. Start the other members ({", ".join(others)}) with empty data directories and the same
   initial_members. They receive a snapshot and then become voters."""
    if rejoin:
        text += f"\n\n{_how_to_rejoin(config.cell)}"
    elif backup.cell is not None:
        text += f"""

This is cell {backup.cell.cell_id} of the cells {", ".join(map(str, backup.cell.cell_ids))}. Restore each of \
them from this backup and start it. Then record the
addresses of each cell other than 0 with `kvctl cell add CELL PEER_ADDRESS...`."""
    if not levels.is_served(identity.founders.level):
        text += f"\n\n{_FINALIZE}"
    if not config.cell and restored.origin.deployment_id == restored.origin.history_id:
        text += """

This begins a new deployment. The original's later restores ignore it, and it deletes none of the original's
archive. If the original is gone for good, delete that archive once this cluster has its own."""
    if restored.ended_tokens:
        text += f"""

Tokens revoked: {restored.ended_tokens}, because later revocations may be lost. If auth is
enabled, start node {identity.node_id} with `local_socket` and create new tokens through that socket
(docs/operating/recovery.md)."""
    return text


def _how_to_rejoin(cell_id: int) -> str:
    return f"""\
Cell {cell_id} serves nothing until it has rejoined its cluster. Once its first node is running, run this with
the endpoints of a healthy cell, or else of cell 0: kvctl cell rejoin {cell_id} PEER_ADDRESS..."""


def _refused(problem: str, code: int) -> int:
    click.echo(f"kvraft: {problem}", err=True)
    return code


def _warning(node: Found, source: Log) -> str:
    identity = node.identity
    if source is node:
        other_logs = (
            "Any other log may have later entries, even a damaged node's: compare them with `kvraft inspect`."
        )
    else:
        other_logs = f"It takes {survivors.lacked_entries(node, source)} from {source.path}."
    return f"""\
Node {identity.node_id} of cluster {identity.cluster_name} ({identity.cluster_id:016x}) becomes a new cluster
of one node, with its log up to {_last_entry(source)}.
{other_logs}

Acknowledged changes that reached only the other nodes will be lost: writes, messages, blocks, logouts and
erasures, so erased users may reappear. Unacknowledged writes may take effect. All sessions and leases end,
and their attached keys are deleted. Acknowledged messages may be redelivered. If a majority of the nodes can
still be started, start them instead: no data is lost that way.
{_SHARDED_WARNING if node.configuration.level < features.CELL_RESTORE else ""}"""


def _what_next(founded: NewCluster) -> str:
    identity, member = founded.identity, founded.member
    invitation = Invitation(
        cluster_id=identity.cluster_id,
        cluster_name=identity.cluster_name,
        node_id=identity.node_id,
        client_address=member.client_address,
        peer_address=member.peer_address,
    )
    if others := ", ".join(map(str, identity.founders.learners)):
        start = "Start this node with the configuration that you have given."
        add = f"Start the other initial members ({others}) with empty data directories."
    else:
        start = f"""Start this node with its usual configuration, including TLS. If it uses `join`, replace \
only that value:
   --join {invitation.encode()}"""
        add = "Add the others as new nodes: kvctl member add CLIENT_ADDRESS PEER_ADDRESS"
    cell_id = founded.waiting_cell
    rejoin = "" if cell_id is None else f"{_how_to_rejoin(cell_id)}\nDo so before step 3.\n\n"
    finalize = "" if levels.is_served(identity.founders.level) else f"\n\n{_FINALIZE}"
    return f"""\
Cluster {identity.cluster_name} ({identity.cluster_id:016x}) starts with node {identity.node_id} at revision \
{founded.revision}.

{rejoin}1. Move the data directories of all other old nodes aside, so that the old cluster cannot restart.
2. {start}
3. {add}
4. Delete {founded.replaced}, which holds the previous data, when you no longer need it.{finalize}"""
