"""kvctl watch"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Any, NamedTuple

import click

from kvctl import library
from kvctl.arguments.command_lines import split_exec
from kvctl.arguments.encoding import from_typed, to_cell
from kvctl.arguments.parameters import BYTES, POSITIVE
from kvctl.cluster.connection import connect
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.printing.output import show
from kvctl.process import children
from kvctl.settings import Command, Settings

VARIABLE_BYTES_MAX = 64 << 10
"""A longer key or value is not given to the command as a variable: the kernel refuses it at 128 KiB."""


class _Change(NamedTuple):
    """One line of output, or one run of the command."""

    revision: int
    kind: str
    key: bytes
    value: bytes
    details: dict[str, Any]
    """The other members of its JSON object."""
    previous: library.KeyValue | None = None


@click.command(cls=Command)
@click.argument("key", type=BYTES)
@click.option(
    "--prefix", is_flag=True, help="Watch every key that starts with KEY. An empty KEY ('') matches all keys."
)
@click.option(
    "--snapshot", is_flag=True, help="Begin with the current values, and outlast outages and compaction."
)
@click.option(
    "--start-revision",
    type=POSITIVE,
    metavar="REVISION",
    help="Replay changes starting at this revision (default: only new changes).",
)
@click.option("--previous", is_flag=True, help="Also print the key's previous value.")
@click.option(
    "--exec",
    "command",
    metavar="COMMAND",
    help="Run this command for each change, sequentially, instead of printing the change.",
)
def watch(
    settings: Settings,
    *,
    key: str,
    prefix: bool,
    snapshot: bool,
    start_revision: int | None,
    previous: bool,
    command: str | None,
) -> None:
    """Watch a key or prefix for changes.

    Prints one tab-separated line per change until Ctrl-C: revision, PUT or DELETE, key and value. The watch
    fails over to another node without missing or repeating changes. Exits with code 5 (COMPACTED) if the
    start revision is no longer retained.

    With --snapshot, a SNAPSHOT line comes first, and again whenever changes have been compacted: discard all
    known keys. Its value is the number of PUT lines that follow with the current values. With
    --start-revision, the first snapshot is skipped if that revision is retained.

    The --exec command runs without a shell and receives the raw value on stdin. Its environment contains
    KVRAFT_WATCH_REVISION, KVRAFT_WATCH_EVENT_TYPE, KVRAFT_WATCH_KEY, KVRAFT_WATCH_VALUE and, with --previous,
    KVRAFT_WATCH_PREVIOUS_VALUE. These are escaped (hexadecimal with --hex) and omitted above 64 KiB.

    If the command fails, kvctl prints the revision to resume from and exits with code 7. A termination signal
    is forwarded to a running command and its children, and kvctl then exits with that command's code.

    \b
    kvctl watch greeting
    kvctl watch --prefix users/ --snapshot
    kvctl watch --prefix users/ --start-revision 42 -o json
    kvctl watch --prefix flags/ --exec './reload --quick'
    """
    if snapshot and previous:
        raise click.UsageError("--snapshot and --previous are mutually exclusive")
    arguments = None if command is None else split_exec(command)
    keys, start = _keys(settings, key, prefix=prefix), start_revision or 0
    with connect(settings) as client:
        updates = (
            client.kv.follow(keys, start_revision=start)
            if snapshot
            else client.kv.watch(keys, start_revision=start, previous=previous).batches()
        )
        try:
            for update in updates:
                is_snapshot = isinstance(update, library.KeySnapshot)
                resume = (
                    "without --start-revision" if is_snapshot else f"with --start-revision {update.revision}"
                )
                for change in _changes(update):
                    if arguments is None:
                        _print(change, settings, previous=previous)
                    else:
                        _run(arguments, change, settings, resume)
        except (library.Unavailable, library.DeadlineExceeded) as error:
            if error.resume_revision:
                error.add_note(f"Resume with --start-revision {error.resume_revision}.")
            raise


def _keys(settings: Settings, key: str, *, prefix: bool) -> library.KeyRange:
    wanted = from_typed(key, hexadecimal=settings.hex)
    if prefix:
        return library.KeyRange.prefix(wanted)
    if not wanted:
        raise click.UsageError("the key is empty; add --prefix to watch every key")
    return library.KeyRange.single(wanted)


def _changes(update: library.KeySnapshot | library.EventBatch) -> Iterator[_Change]:
    revision = update.revision
    if isinstance(update, library.KeySnapshot):
        yield _Change(revision, "SNAPSHOT", b"", b"%d" % len(update.kvs), {"count": len(update.kvs)})
        for kv in update.kvs:
            yield _Change(revision, "PUT", kv.key, kv.value, {"kv": kv})
        return
    for event in update.events:
        shown = {"key": event.kv.key, "mod_revision": revision} if event.kind == "DELETE" else event.kv
        yield _Change(revision, str(event.kind), event.kv.key, event.kv.value, {"kv": shown}, event.previous)


def _print(change: _Change, settings: Settings, *, previous: bool) -> None:
    cells = [change.key, change.value]
    members = {"revision": change.revision, "kind": change.kind, **change.details}
    if previous:
        cells.append(b"" if change.previous is None else change.previous.value)
        members["previous"] = change.previous
    texts = [to_cell(cell, hexadecimal=settings.hex) for cell in cells]
    show(settings, members, "\t".join([str(change.revision), change.kind, *texts]))


def _run(arguments: list[str], change: _Change, settings: Settings, resume: str) -> None:
    """Runs the command for one change. `resume` says how to start kvctl again if the command fails."""
    variables = {
        "KVRAFT_WATCH_REVISION": str(change.revision),
        "KVRAFT_WATCH_EVENT_TYPE": change.kind,
        "KVRAFT_WATCH_KEY": to_cell(change.key, hexadecimal=settings.hex),
        "KVRAFT_WATCH_VALUE": to_cell(change.value, hexadecimal=settings.hex),
    }
    if change.previous is not None:
        before = to_cell(change.previous.value, hexadecimal=settings.hex)
        variables["KVRAFT_WATCH_PREVIOUS_VALUE"] = before
    small = {name: text for name, text in variables.items() if len(text.encode()) <= VARIABLE_BYTES_MAX}
    outcome = children.run(arguments, small, stdin=change.value)
    if outcome.signals:
        click.get_current_context().exit(outcome.exit_code)
    if code := outcome.exit_code:
        raise Failure(
            f"{shlex.join(arguments)} exited with code {code} at revision {change.revision}; resume {resume}",
            exit_code=ExitCode.COMMAND_FAILED,
            reason="COMMAND_FAILED",
            revision=change.revision,
        )
