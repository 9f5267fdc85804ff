"""Options with the same name, type and default in several commands. Each command supplies its own `help`."""

from collections.abc import Callable
from functools import partial

import click

from kvctl.arguments.parameters import HELD_TTL, POSITIVE
from kvraft.config.values import seconds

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
lease_id_option = partial(click.option, "--lease", "lease_id", type=POSITIVE, metavar="ID")
through_option = partial(click.option, "--through", "through_revision", type=POSITIVE, metavar="REVISION")
wait_option = partial(click.option, "--wait", "wait_s", type=seconds(), default=0.0)


def device_arguments(command: Callable[..., None]) -> Callable[..., None]:
    """Adds the arguments USER and DEVICE."""
    command = click.argument("device_id", metavar="DEVICE")(command)
    return click.argument("user_id", metavar="USER")(command)
