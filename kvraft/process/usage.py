"""What ends a command before it has begun."""

from __future__ import annotations

import sys
from typing import NoReturn

import click
from google.protobuf.internal import api_implementation

from kvraft.process import exit_codes


def check_python() -> None:
    """Refuses an interpreter in which a node is not safe or not fast."""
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
    """Ends the process with what is wrong with its command line."""
    click.echo(f"kvraft: {problem}", err=True)
    sys.exit(code)
