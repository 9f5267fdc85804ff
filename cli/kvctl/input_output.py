"""The data that a command reads or writes: a file, a standard stream, or a value on the command line.

`-` and /dev/stdin name stdin, and /dev/stdout names stdout. Where a release took `-` for a file's name or for
a value, it keeps that meaning and causes a warning.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Any, NamedTuple

import click

from kvctl.arguments.encoding import from_typed
from kvctl.arguments.parameters import FileType
from kvctl.printing.output import warn
from kvctl.process.files import STDIN, STDOUT, read_input
from kvraft.process.output_files import names_directory, own_descriptor


class _Input(FileType):
    def __init__(self, *, dash_can_be_a_file: bool = True, dir_okay: bool = False) -> None:
        super().__init__(exists=True, dir_okay=dir_okay, path_type=Path)
        self._dash_can_be_a_file = dash_can_be_a_file

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if value == "-" and self._dash_can_be_a_file and os.path.exists(value):
            warn("reading the file named '-'; specify /dev/stdin for stdin, or ./- for that file")
        elif value == "-" or own_descriptor(Path(value)) == 0:
            return STDIN
        return super().convert(value, param, ctx)


class _Output(FileType):
    def __init__(self) -> None:
        super().__init__(dir_okay=False, readable=False, path_type=Path)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if value and names_directory(str(value)):
            self.fail(f"{value} names a directory; specify a file.", param, ctx)
        if value == "-":
            warn("writing a file named '-'; specify /dev/stdout for stdout, or ./- for that file")
        return self._path(value, param, ctx)

    def _path(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if (descriptor := own_descriptor(Path(value))) is not None:
            try:
                if _is_stdout(descriptor):
                    return STDOUT
            except (OSError, OverflowError):  # later, one of kvctl's own connections could have that number
                self.fail(f"{value} is not open.", param, ctx)
        return super().convert(value, param, ctx)


def _is_stdout(descriptor: int) -> bool:
    """Also recognizes a copy, as after `3>&1`. Raises OSError if the descriptor is not open."""
    status = os.fstat(descriptor)
    is_identified = bool(status.st_ino)  # a pipe of Windows is not
    return descriptor == 1 or (is_identified and os.path.samestat(status, os.fstat(1)))


class BackupOutput(NamedTuple):
    """The destination of a backup, which is a directory if the cluster is sharded."""

    path: Path
    names_directory: bool


class _BackupOutput(_Output):
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        path = STDOUT if value == "-" else self._path(value, param, ctx)
        return BackupOutput(path, names_directory(str(value)))


INPUT = _Input()
INPUT_OR_DIRECTORY = _Input(dir_okay=True)
UPLOAD = _Input(dash_can_be_a_file=False)
OUTPUT = _Output()
BACKUP_OUTPUT = _BackupOutput()

value_file_option = click.option(
    "--file", "file", type=INPUT, metavar="FILE", help="Read the raw value from this file (- for stdin)."
)


def value_of(value: str | None, file: Path | None, *, hexadecimal: bool) -> bytes:
    """Returns the bytes of VALUE or --file, or those of stdin if both are omitted."""
    if value is not None and file is not None:
        raise click.UsageError("specify either VALUE or --file, not both")
    if value is not None:
        return typed_value(value, hexadecimal=hexadecimal)
    if file is None and sys.stdin.isatty():
        raise click.UsageError("no value: pass it as an argument, with --file FILE, or on stdin")
    return read_input(file or STDIN)


def typed_value(text: str, *, hexadecimal: bool) -> bytes:
    """Returns the bytes of an argument that is read from stdin only if it is omitted."""
    if text == "-" and not hexadecimal:
        warn("'-' is taken literally; omit it to read stdin")
    return from_typed(text, hexadecimal=hexadecimal)
