"""The lines that `kvraft apply` prints."""

from __future__ import annotations

import click

_PAST = {"write": "wrote", "stop": "stopped"}


class Report:
    """Names each change after it was made, or in a dry run instead of making it."""

    def __init__(self, *, is_dry_run: bool) -> None:
        self.is_dry_run = is_dry_run
        self.has_changes = False

    def change(self, subject: object, verb: str, what: str) -> None:
        """`verb` is an infinitive."""
        self.has_changes = True
        past = _PAST.get(verb, f"{verb.removesuffix('e')}ed")
        self.note(subject, f"would {verb} {what}" if self.is_dry_run else f"{past} {what}")

    def note(self, subject: object, text: str) -> None:
        """Prints something that is not a change."""
        click.echo(line(subject, text))

    def warn(self, subject: object, text: str) -> None:
        """Prints to stderr."""
        click.echo(line(subject, f"warning: {text}"), err=True)


def line(subject: object, text: object) -> str:
    """Indents any further lines of the text."""
    return f"{subject}: {text}".replace("\n", "\n    ")
