"""The options of commands that read: how fresh the answer must be."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from kvctl import library
from kvctl.arguments.parameters import REVISION


def consistency_option(command: Callable[..., None]) -> Callable[..., None]:
    """Gives a command `--consistency` and `--min-revision`, as the one `consistency` that they mean."""

    @click.option(
        "--consistency",
        "level",
        type=click.Choice(["linearizable", "at-least", "stale"]),
        default="linearizable",
        show_default=True,
        help="Read consistency: linearizable sees every acknowledged write; at-least waits for "
        "--min-revision on any node and needs no leader; stale never waits and may return old data.",
    )
    @click.option(
        "--min-revision",
        type=REVISION,
        metavar="REVISION",
        help="With --consistency at-least: the revision to wait for.",
    )
    @wraps(command)
    def with_consistency(*arguments: Any, level: str, min_revision: int | None, **options: Any) -> None:
        command(*arguments, consistency=_consistency(level, min_revision), **options)

    return with_consistency


def _consistency(level: str, min_revision: int | None) -> library.Consistency:
    if (level == "at-least") != (min_revision is not None):
        raise click.UsageError("--consistency at-least and --min-revision REVISION must be used together")
    if min_revision is not None:
        return library.AtLeast(min_revision)
    return library.STALE if level == "stale" else library.LINEARIZABLE
