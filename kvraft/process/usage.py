"""Startup checks and usage errors of the command line."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Any, NoReturn

import click

from kvraft.process import exit_codes


class UserPath(click.Path):
    """Expands `~`, which a shell leaves in `--flag=~/file`, and nothing expands in a configuration file."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Raises BadParameter."""
        path = os.path.expanduser(value)
        if self.exists:
            try:
                os.stat(path)
            except FileNotFoundError:
                pass
            except OSError as error:  # click would say that it does not exist
                self.fail(f"{path} cannot be accessed: {error.strerror}", param, ctx)
        return super().convert(path, param, ctx)


EXISTING_FILE = UserPath(exists=True, dir_okay=False, path_type=Path)
EXISTING_DIRECTORY = UserPath(exists=True, file_okay=False, path_type=Path)


def check_python() -> None:
    """Refuses an interpreter in which a node is not safe or not fast."""
    from google.protobuf.internal import api_implementation  # kvctl's help must not wait for it

    if not __debug__:
        refuse(
            "Python is running with -O (or PYTHONOPTIMIZE), which removes assertions that protect the "
            "data; run kvraft without it"
        )
    if api_implementation.Type() != "upb":
        refuse(
            f"protobuf uses its slow {api_implementation.Type()} implementation; unset "
            "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION and install a binary wheel of protobuf"
        )


def refuse(problem: str, code: int = exit_codes.USAGE) -> NoReturn:
    """Prints an error to stderr, and exits."""
    click.echo(f"kvraft: {problem}", err=True)
    sys.exit(code)


def install_advice(extra: str) -> str:
    """Returns how to install an optional dependency. The name kvraft on PyPI is not this project."""
    return f"run pip install 'PATH[{extra}]', where PATH is kvraft's wheel or source directory"


def refuse_missing_extra(error: ModuleNotFoundError, extra: str) -> NoReturn:
    """Exits with the command that installs an optional dependency."""
    refuse(f"{error.name} is not installed; {install_advice(extra)}")
