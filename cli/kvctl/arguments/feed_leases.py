"""The options of the commands that lease from the push feed or the change feed."""

from __future__ import annotations

import click

from kvctl.arguments.options import Decorator, combined, wait_option
from kvraft.config.values import seconds


def lease_options(item: str, items: str, *, count_max: int, lease_s_max: int) -> Decorator:
    """Gives a command `--max` (as `max_<items>`), `--duration` and `--wait`."""
    count = click.option(
        "--max",
        f"max_{items}",
        type=click.IntRange(1, count_max),
        default=100,
        show_default=True,
        help=f"Maximum number of {items} to lease.",
    )
    duration = click.option(
        "--duration",
        "lease_s",
        type=seconds(at_least=1, at_most=lease_s_max),
        default=30.0,
        help=f"Time until unacknowledged {items} return to the feed (default: 30).",
    )
    wait = wait_option(help=f"Time to wait for an {item} if none is available (default: 0).")
    return combined(count, duration, wait)
