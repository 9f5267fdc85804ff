"""kvctl watch"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any

import click

from kvctl.arguments.command_lines import split_exec
from kvctl.arguments.encoding import from_typed, to_cell
from kvctl.arguments.parameters import BYTES, POSITIVE
from kvctl.cluster.connection import connect
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.printing.output import show
from kvctl.process import children
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import Event, KeyRange

VARIABLE_BYTES_MAX = 64 << 10
"""A longer key or value is not given to the command as a variable: the kernel refuses it at 128 KiB."""


@click.command(cls=Command)
@click.argument("key", type=BYTES)
@click.option(
    "--prefix", is_flag=True, help="Watch every key that starts with KEY. An empty KEY ('') matches all keys."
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
@pass_settings
def watch(
    settings: Settings,
    *,
    key: str,
    prefix: bool,
    start_revision: int | None,
    previous: bool,
    command: str | None,
) -> None:
    """Watch a key or prefix for changes.

    Prints one tab-separated line per change until Ctrl-C: revision, PUT or DELETE, key and value. The watch
    fails over to another node without missing or repeating changes. Exits with code 5 (COMPACTED) if the
    start revision is no longer retained.

    The --exec command runs without a shell and receives the raw value on stdin. Its environment contains
    KVRAFT_WATCH_REVISION, KVRAFT_WATCH_EVENT_TYPE, KVRAFT_WATCH_KEY, KVRAFT_WATCH_VALUE and, with --previous,
    KVRAFT_WATCH_PREVIOUS_VALUE. These are escaped (hexadecimal with --hex) and omitted above 64 KiB.

    If the command fails, kvctl prints the revision to resume from and exits with code 7. A termination signal
    is forwarded to a running command and its children, and kvctl then exits with that command's code.

    \b
    kvctl watch greeting
    kvctl watch --prefix users/ --start-revision 42 -o json
    kvctl watch --prefix flags/ --exec './reload --quick'
    """
    arguments = None if command is None else split_exec(command)
    keys = _keys(settings, key, prefix=prefix)
    with connect(settings) as client:
        for event in client.kv.watch(keys, start_revision=start_revision or 0, previous=previous):
            if arguments is not None:
                _run(arguments, event, settings)
            else:
                text = _line(event, settings, previous=previous)
                show(settings, _object(event, previous=previous), text)


def _keys(settings: Settings, key: str, *, prefix: bool) -> KeyRange:
    from kvraft.client import KeyRange

    wanted = from_typed(key, hexadecimal=settings.hex)
    if prefix:
        return KeyRange.prefix(wanted)
    if not wanted:
        raise click.UsageError("the key is empty; add --prefix to watch every key")
    return KeyRange.single(wanted)


def _line(event: Event, settings: Settings, *, previous: bool) -> str:
    cells = [event.kv.key, event.kv.value]
    if previous:
        cells.append(b"" if event.previous is None else event.previous.value)
    texts = [to_cell(cell, hexadecimal=settings.hex) for cell in cells]
    return "\t".join([str(event.revision), event.kind, *texts])


def _object(event: Event, *, previous: bool) -> dict[str, Any]:
    kv = {"key": event.kv.key, "mod_revision": event.revision} if event.kind == "DELETE" else event.kv
    before = {"previous": event.previous} if previous else {}
    return {"revision": event.revision, "kind": event.kind, "kv": kv, **before}


def _run(arguments: list[str], event: Event, settings: Settings) -> None:
    variables = {
        "KVRAFT_WATCH_REVISION": str(event.revision),
        "KVRAFT_WATCH_EVENT_TYPE": str(event.kind),
        "KVRAFT_WATCH_KEY": to_cell(event.kv.key, hexadecimal=settings.hex),
        "KVRAFT_WATCH_VALUE": to_cell(event.kv.value, hexadecimal=settings.hex),
    }
    if event.previous is not None:
        before = to_cell(event.previous.value, hexadecimal=settings.hex)
        variables["KVRAFT_WATCH_PREVIOUS_VALUE"] = before
    small = {name: text for name, text in variables.items() if len(text.encode()) <= VARIABLE_BYTES_MAX}
    outcome = children.run(arguments, small, stdin=event.kv.value)
    if outcome.signals:
        click.get_current_context().exit(outcome.exit_code)
    if code := outcome.exit_code:
        raise Failure(
            f"{shlex.join(arguments)} exited with code {code} at revision {event.revision}; resume with "
            f"--start-revision {event.revision}",
            exit_code=ExitCode.COMMAND_FAILED,
            reason="COMMAND_FAILED",
            revision=event.revision,
        )
