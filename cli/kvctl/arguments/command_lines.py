"""Commands for kvctl to run, as the user types them."""

from __future__ import annotations

import os
import shlex

import click

_OPERATORS = "|&;<>"


def split_exec(text: str) -> list[str]:
    """Splits the value of `--exec` into words, as a POSIX shell would. On Windows, a backslash is part of a
    path instead of an escape. Raises UsageError at an unquoted operator, such as a pipe: the part before it
    could succeed alone."""
    words = _split(text, separators="")
    if words != _split(text, separators=_OPERATORS):
        raise click.UsageError(
            f"--exec runs without a shell, so {_OPERATORS} are not operators; quote them, or use sh -c '...'"
        )
    return words


def _split(text: str, *, separators: str) -> list[str]:
    lexer = shlex.shlex(text, posix=True)
    lexer.whitespace_split, lexer.commenters = True, ""
    lexer.whitespace += separators
    if os.sep == "\\":
        lexer.escape = ""
    try:
        words = list(lexer)
    except ValueError as error:
        raise click.UsageError(f"cannot parse --exec {text!r}: {error}") from None
    if not words:
        raise click.UsageError("--exec is empty; specify a command")
    return words
