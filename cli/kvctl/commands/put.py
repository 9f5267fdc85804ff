"""kvctl put"""

from __future__ import annotations

import sys
from pathlib import Path

import click

from kvctl.arguments.encoding import from_typed, to_cell
from kvctl.arguments.options import lease_id_option
from kvctl.arguments.parameters import BYTES, FILE_THAT_EXISTS
from kvctl.cluster.connection import connect
from kvctl.printing.output import show
from kvctl.settings import Command, Settings, pass_settings


@click.command(cls=Command)
@click.argument("key", type=BYTES)
@click.argument("value", type=BYTES, required=False)
@click.option(
    "--file",
    "file",
    type=FILE_THAT_EXISTS,
    metavar="FILE",
    help="Read the raw value from this file.",
)
@click.option("--print-previous", is_flag=True, help="Also print the key's previous value.")
@lease_id_option(
    help="Attach the key to this lease. The key is deleted when the lease expires or is revoked."
)
@pass_settings
def put(
    settings: Settings,
    *,
    key: str,
    value: str | None,
    file: Path | None,
    print_previous: bool,
    lease_id: int | None,
) -> None:
    """Store a value under a key.

    Prints the new revision. The value is VALUE or the contents of --file. It is read from stdin if VALUE is -
    or both are omitted. Files and stdin are stored as raw bytes, even with --hex.

    \b
    kvctl put greeting hello
    kvctl put avatar --file avatar.png
    date | kvctl put now
    kvctl put -- temperature -3
    """
    stored = _value(value, file, hexadecimal=settings.hex)
    with connect(settings) as client:
        result = client.kv.put(
            from_typed(key, hexadecimal=settings.hex),
            stored,
            return_previous=print_previous,
            lease_id=lease_id or 0,
        )
    stored_at = f"revision {result.header.revision}"
    if not print_previous:
        show(settings, result, stored_at, without=("previous",))
        return
    old = result.previous
    before = f"previous {to_cell(old.value, hexadecimal=settings.hex)}" if old else "no previous value"
    show(settings, result, stored_at, before)


def _value(value: str | None, file: Path | None, *, hexadecimal: bool) -> bytes:
    if value is not None and file is not None:
        raise click.UsageError("specify either VALUE or --file, not both")
    if file is not None:
        return file.read_bytes()
    if value is not None and value != "-":
        return from_typed(value, hexadecimal=hexadecimal)
    if value is None and sys.stdin.isatty():
        raise click.UsageError("no value: pass it as an argument, with --file FILE, or on stdin")
    return sys.stdin.buffer.read()
