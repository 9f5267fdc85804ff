"""kvctl get"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.encoding import from_typed, is_text, to_cell, to_text
from kvctl.arguments.parameters import BYTES, FILE
from kvctl.cluster.connection import connect
from kvctl.failure import exit_false
from kvctl.printing.output import Columns, Table, print_line, print_note, print_value, show
from kvctl.process.files import open_output
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import Consistency, KeyValue

_METADATA: Columns[tuple[KeyValue, int]] = {
    "KEY": lambda row: row[0].key,
    "VALUE": lambda row: row[0].value,
    "CREATED": lambda row: row[0].create_revision,
    "MODIFIED": lambda row: row[0].mod_revision,
    "VERSION": lambda row: row[0].version,
    "READ AT": lambda row: row[1],
}


@click.command(cls=Command)
@click.argument("key", type=BYTES)
@click.option(
    "--metadata",
    is_flag=True,
    help="Also print the key's creation and modification revisions, its version and the read revision.",
)
@click.option(
    "--to-file",
    type=FILE,
    metavar="FILE",
    help="Write the raw value to this file instead of printing it.",
)
@consistency_option
@pass_settings
def get(
    settings: Settings,
    *,
    key: str,
    metadata: bool,
    to_file: Path | None,
    consistency: Consistency,
) -> None:
    """Print the value of a key.

    A value that is not UTF-8 is printed escaped; use --to-file or -o json for the exact bytes. Exits with
    code 1 if the key does not exist.

    \b
    kvctl get greeting
    kvctl get avatar --to-file avatar.png
    kvctl get greeting --consistency at-least --min-revision 42
    """
    if to_file is not None and (metadata or settings.as_json):
        raise click.UsageError("--to-file cannot be combined with --metadata or -o json")
    wanted = from_typed(key, hexadecimal=settings.hex)
    with connect(settings) as client:
        result = client.kv.get(wanted, consistency=consistency)
    if result.kv is None:
        show(settings, result)
        exit_false(
            settings, f"{to_cell(wanted, hexadecimal=settings.hex)} does not exist", reason="NOT_FOUND"
        )
    if to_file is not None:
        with open_output(to_file, may_compress=False) as out:
            out.write(result.kv.value)
    elif metadata or settings.as_json:
        show(settings, result, Table(_METADATA, [(result.kv, result.header.revision)]))
    else:
        _print_value(result.kv.value, settings)


def _print_value(value: bytes, settings: Settings) -> None:
    if settings.hex:
        print_line(value.hex())
    elif not is_text(value):
        print_note("kvctl: the value is not UTF-8 text and was escaped; use --to-file FILE for the raw bytes")
        print_line(to_cell(value, hexadecimal=False))
    else:
        # What goes into a pipe is not tampered with; what goes to a terminal must not control it.
        print_value(to_text(value) if sys.stdout.isatty() else value.decode())
