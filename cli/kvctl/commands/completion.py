"""kvctl completion"""

from __future__ import annotations

import click
from click.shell_completion import get_completion_class

from kvctl.printing.output import print_line
from kvctl.settings import Command, Settings


@click.command(cls=Command)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(_settings: Settings, *, shell: str) -> None:
    """Print a shell completion script.

    \b
    source <(kvctl completion bash)                 # in ~/.bashrc
    source <(kvctl completion zsh)                  # in ~/.zshrc
    kvctl completion fish > ~/.config/fish/completions/kvctl.fish
    """
    script = get_completion_class(shell)
    assert script is not None, "click knows the three shells"
    print_line(
        script(click.get_current_context().find_root().command, {}, "kvctl", "_KVCTL_COMPLETE").source()
    )
