"""Flags that a command accepts and ignores, because their settings have been removed."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, TypeVar

import click

CommandT = TypeVar("CommandT", bound=Callable[..., Any])

_GIVEN = f"{__name__}.given"


def accept(keys: Iterable[str]) -> Callable[[CommandT], CommandT]:
    """Returns a decorator that adds the hidden flags `--KEY` and `--no-KEY` for each key."""

    def decorate(command: CommandT) -> CommandT:
        for key in keys:
            name = key.replace("_", "-")
            names = f"--{name}/--no-{name}"
            add = click.option(names, default=None, hidden=True, expose_value=False, callback=_record)
            command = add(command)
        return command

    return decorate


def given() -> list[str]:
    """Returns the ignored flags on the current command line."""
    return list(click.get_current_context().meta.get(_GIVEN, ()))


def _record(context: click.Context, option: click.Parameter, is_on: bool | None) -> None:
    if is_on is not None:
        names = option.opts if is_on else option.secondary_opts
        context.meta.setdefault(_GIVEN, []).append(names[0])
