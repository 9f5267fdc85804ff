"""kvctl get"""

from __future__ import annotations

import sys
from pathlib import Path

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.encoding import from_typed, is_text, to_cell, to_text
from kvctl.arguments.options import owner_option
from kvctl.arguments.parameters import BYTES
from kvctl.cluster.connection import connect
from kvctl.failure import exit_false
from kvctl.input_output import OUTPUT
from kvctl.printing.output import Columns, Table, print_line, print_note, print_value, show
from kvctl.process.files import open_output
from kvctl.settings import Command, Settings

_METADATA: Columns[tuple[library.KeyValue, int]] = {
    "KEY": lambda row: row[0].key,
    "VALUE": lambda row: row[0].value,
    "CREATED": lambda row: row[0].create_revision,
    "MODIFIED": lambda row: row[0].mod_revision,
    "VERSION": lambda row: row[0].version,
    "READ AT": lambda row: row[1],
}
_EXPIRY: Columns[tuple[library.KeyValue, int]] = {"EXPIRES": lambda row: row[0].expire_time}


@click.command(cls=Command)
@click.argument("key", type=BYTES)
@click.option(
    "--metadata",
    is_flag=True,
    help="Also print the key's revisions, version and deadline, and the read revision.",
)
@click.option(
    "--to-file",
    type=OUTPUT,
    metavar="FILE",
    help="Write the raw value to this file instead of printing it.",
)
@click.option("--raw", is_flag=True, help="Write the exact bytes to stdout, without a newline.")
@consistency_option
@owner_option
def get(
    settings: Settings,
    *,
    key: str,
    metadata: bool,
    to_file: Path | None,
    raw: bool,
    consistency: library.Consistency,
    owner: str | None,
) -> None:
    """Print the value of a key.

    A value that is not UTF-8 is printed escaped; use --raw, --to-file or -o json for the exact bytes. Exits
    with code 1 if the key does not exist.

    \b
    kvctl get greeting
    kvctl get avatar --to-file avatar.png
    kvctl get avatar --raw | sha256sum
    kvctl get greeting --consistency at-least --min-revision 42
    """
    if raw and to_file is not None:
        raise click.UsageError("specify either --raw or --to-file, not both")
    is_raw = raw or to_file is not None
    if is_raw and (metadata or settings.as_json):
        option = "--raw" if raw else "--to-file"
        raise click.UsageError(f"{option} cannot be combined with --metadata or -o json")
    wanted = from_typed(key, hexadecimal=settings.hex)
    with connect(settings) as client:
        result = client.kv.get(wanted, consistency=consistency, owner=owner)
    if result.kv is None:
        show(settings, result)
        exit_false(
            settings, f"{to_cell(wanted, hexadecimal=settings.hex)} does not exist", reason="NOT_FOUND"
        )
    if is_raw:
        with open_output(to_file, may_compress=False) as out:
            out.write(result.kv.value)
    elif metadata or settings.as_json:
        columns = {**_METADATA, **(_EXPIRY if result.kv.expire_time else {})}
        show(settings, result, Table(columns, [(result.kv, result.header.revision)]))
    else:
        _print_value(result.kv.value, settings)


def _print_value(value: bytes, settings: Settings) -> None:
    if settings.hex:
        print_line(value.hex())
    elif not is_text(value):
        print_note("kvctl: the value is not UTF-8 text and was escaped; use --raw or --to-file for its bytes")
        print_line(to_cell(value, hexadecimal=False))
    elif sys.stdout.isatty():
        print_value(to_text(value))  # a value must not control the terminal
    else:
        sys.stdout.buffer.write(value + b"\n")  # as text, Windows would change each LF to CRLF
