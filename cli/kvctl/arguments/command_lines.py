"""Commands for kvctl to run, as the user types them."""

from __future__ import annotations

import os
import shlex

import click


def split_exec(text: str) -> list[str]:
    """Splits the value of `--exec` into words, as a POSIX shell would. On Windows, a backslash is part of a
    path instead of an escape."""
    lexer = shlex.shlex(text, posix=True)
    lexer.whitespace_split, lexer.commenters = True, ""
    if os.sep == "\\":
        lexer.escape = ""
    try:
        words = list(lexer)
    except ValueError as error:
        raise click.UsageError(f"cannot parse --exec {text!r}: {error}") from None
    if not words:
        raise click.UsageError("--exec is empty; specify a command")
    return words
