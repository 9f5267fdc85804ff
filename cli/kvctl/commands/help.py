"""kvctl help"""

from __future__ import annotations

import click

from kvctl.printing.output import print_line
from kvctl.settings import Command, Settings
from kvraft.version import __version__


@click.command(cls=Command)
def version(_settings: Settings) -> None:
    """Print the version of kvctl.

    \b
    kvctl version
    """
    print_line(f"kvctl {__version__}")


@click.command("help", cls=Command)
@click.argument("words", metavar="[COMMAND]...", nargs=-1)
def help_(_settings: Settings, *, words: tuple[str, ...]) -> None:
    """Show the help for a command.

    \b
    kvctl help msg send
    """
    shown = click.get_current_context().find_root()
    for word in words:
        if not isinstance(shown.command, click.Group):
            raise click.UsageError(f"'{shown.command_path}' has no subcommands")
        name, command, _ = shown.command.resolve_command(shown, [word])
        assert command is not None
        shown = click.Context(command, parent=shown, info_name=name, **command.context_settings)
    print_line(shown.get_help())
