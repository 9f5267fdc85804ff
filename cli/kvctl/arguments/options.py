"""Options with the same name, type and default in several commands. Each command supplies its own `help`."""

from collections.abc import Callable
from functools import partial

import click

from kvctl.arguments.parameters import HELD_TTL, POSITIVE
from kvraft.api import removed
from kvraft.api.limits import KEY_TTL_MS_MAX
from kvraft.config.values import seconds

Decorator = Callable[[Callable[..., None]], Callable[..., None]]

actor_option = partial(click.option, "--as", "actor_id", default="", metavar="ACTOR")
bad_lines_option = partial(
    click.option, "--bad-lines", type=click.Choice(["stop", "skip"]), default="stop", show_default=True
)
held_ttl_option = partial(click.option, "--ttl", "ttl_s", type=HELD_TTL, default=10.0, show_default=True)
ignore_field_option = click.option(
    "--ignore-field",
    "ignored_fields",
    multiple=True,
    metavar="NAME",
    help="Leave out this field of FILE's lines. Any other unknown field stops the import. Repeatable.",
)
KEY_TTL = seconds(0.001, KEY_TTL_MS_MAX // 1_000)
key_ttl_option = partial(click.option, "--ttl", "ttl_s", type=KEY_TTL)
lease_id_option = partial(click.option, "--lease", "lease_id", type=POSITIVE, metavar="ID")
owner_option = click.option(
    "--owner", metavar="ID", help="Use the keys of this owner, instead of those without one."
)
through_option = partial(click.option, "--through", "through_revision", type=POSITIVE, metavar="REVISION")
wait_option = partial(click.option, "--wait", "wait_s", type=seconds(), default=0.0)


def check_one_expiry(lease_id: int | None, ttl_s: float | None, keep_expiry: bool) -> None:
    """Raises UsageError if a write says in several ways when its key ends."""
    if (lease_id is not None) + (ttl_s is not None) + keep_expiry > 1:
        raise click.UsageError("specify only one of --lease, --ttl and --keep-expiry")


def ignored_flag(key: str) -> Decorator:
    """Returns the hidden flags `--KEY` and `--no-KEY` of a removed setting, which only print a warning."""
    on, off = f"--{key}".replace("_", "-"), f"--no-{key}".replace("_", "-")

    def warn(context: click.Context, _: click.Parameter, is_on: bool | None) -> None:
        if is_on is not None and not context.resilient_parsing:
            click.echo(f"kvctl: warning: {removed.notice(on if is_on else off)}", err=True)

    return click.option(f"{on}/{off}", default=None, hidden=True, expose_value=False, callback=warn)


def combined(*decorators: Decorator) -> Decorator:
    """Returns one decorator that acts like these, written one above the other."""

    def decorate(command: Callable[..., None]) -> Callable[..., None]:
        for decorator in reversed(decorators):
            command = decorator(command)
        return command

    return decorate


device_arguments = combined(
    click.argument("user_id", metavar="USER"), click.argument("device_id", metavar="DEVICE")
)
