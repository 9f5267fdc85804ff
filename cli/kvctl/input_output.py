"""The data that a command reads or writes: a file, a standard stream, or a value on the command line.

`-` names stdin or stdout, as do /dev/stdin and /dev/stdout.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Any, NamedTuple

import click

from kvctl.arguments.encoding import from_typed
from kvctl.arguments.parameters import FileType
from kvctl.process.files import STDIN, STDOUT, read_input
from kvraft.api.limits import VALUE_BYTES_MAX
from kvraft.process.output_files import names_directory, own_descriptor

_STDIN_TAKEN = f"{__name__}.stdin_taken"


def _take_stdin() -> Path:
    """Raises UsageError at the second use by one command, which would find stdin empty."""
    meta = click.get_current_context().meta
    if meta.get(_STDIN_TAKEN):
        raise click.UsageError("only one argument can be read from stdin")
    meta[_STDIN_TAKEN] = True
    return STDIN


class _Input(FileType):
    def __init__(self, *, dir_okay: bool = False) -> None:
        super().__init__(exists=True, dir_okay=dir_okay, path_type=Path)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if value == "-" or own_descriptor(Path(value)) == 0:
            return _take_stdin()
        return super().convert(value, param, ctx)


class _Output(FileType):
    def __init__(self) -> None:
        super().__init__(dir_okay=False, readable=False, path_type=Path)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if value and names_directory(str(value)):
            self.fail(f"{value} names a directory; specify a file.", param, ctx)
        return self._path(value, param, ctx)

    def _path(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if value == "-":
            return STDOUT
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
        return BackupOutput(self._path(value, param, ctx), names_directory(str(value)))


INPUT = _Input()
INPUT_OR_DIRECTORY = _Input(dir_okay=True)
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
    return read_input(file or STDIN, VALUE_BYTES_MAX)


def typed_value(text: str, *, hexadecimal: bool, bytes_max: int = VALUE_BYTES_MAX) -> bytes:
    """Returns the bytes of a value on the command line, or those of stdin for `-`."""
    return read_input(_take_stdin(), bytes_max) if text == "-" else from_typed(text, hexadecimal=hexadecimal)
