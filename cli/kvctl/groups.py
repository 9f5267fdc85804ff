"""Groups of commands: imported when they are run, found also by the names that other tools have for them."""

from __future__ import annotations

import importlib
from difflib import get_close_matches
from typing import Any

import click

from kvctl.aliases import hint, replaced


class CommandGroup(click.Group):
    """Commands, of which each may be a function of `kvctl.commands` that is imported when it is needed."""

    def __init__(self, *args: Any, lazily: dict[str, str] | None = None, **attributes: Any) -> None:
        """`lazily` maps each command's name to its module and attribute, such as `msg_dead.dead`."""
        super().__init__(*args, **attributes)
        self._lazily = lazily or {}

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002
        """As they are listed in the code, not by alphabet."""
        return [*self.commands, *self._lazily]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name in self._lazily:
            module, _, attribute = self._lazily[cmd_name].partition(".")
            found: click.Command = getattr(importlib.import_module(f"kvctl.commands.{module}"), attribute)
            return found
        return super().get_command(ctx, cmd_name)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not args and self.no_args_is_help and not ctx.resilient_parsing:  # click 8.1 would exit with 0
            click.echo(ctx.get_help(), err=True)
            ctx.exit(click.UsageError.exit_code)
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        word, *following = args
        path = tuple(ctx.command_path.removeprefix(ctx.find_root().command_path).split())
        known = set(self.list_commands(ctx))
        if word.isupper() and len(word) > 1:  # as in the manual of Redis
            word = word.lower()
            args = [word, *following]
        if word not in known:
            if (meant := replaced(path, word, following, known)) is not None:
                return super().resolve_command(ctx, meant)
            if (instead := hint(path, word, following)) is not None:
                typed = " ".join((*path, word))
                raise click.UsageError(f"There is no 'kvctl {typed}'. Use: {instead}", ctx)
        try:
            return super().resolve_command(ctx, args)
        except click.UsageError:  # click suggests only the commands that are already imported, and from 8.4
            similar = " or ".join(map(repr, get_close_matches(word, known)))
            advice = f" Did you mean {similar}?" if similar else ""
            raise click.UsageError(f"No such command {word!r}.{advice}", ctx) from None
