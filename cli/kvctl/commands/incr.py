"""kvctl incr"""

from __future__ import annotations

import click

from kvctl.arguments.encoding import from_typed
from kvctl.arguments.options import key_ttl_option, owner_option
from kvctl.arguments.parameters import BYTES
from kvctl.cluster.connection import connect
from kvctl.printing.output import show
from kvctl.settings import Command, Settings


@click.command(cls=Command)
@click.argument("key", type=BYTES)
@click.option(
    "--by",
    "delta",
    type=click.IntRange(-(1 << 63), (1 << 63) - 1),
    default=1,
    metavar="N",
    help="Number to add, which may be negative (default: 1).",
)
@key_ttl_option(help="If this creates the counter, delete it after this time, such as 1m.")
@owner_option
def incr(settings: Settings, *, key: str, delta: int, ttl_s: float | None, owner: str | None) -> None:
    """Add to a counter, and print the sum.

    A counter is a key whose value is a signed 64-bit number in decimal. A missing key counts as 0.

    \b
    kvctl incr visits
    kvctl incr stock/7 --by -3
    kvctl incr logins/alice --ttl 1m
    """
    with connect(settings) as client:
        result = client.kv.increment(
            from_typed(key, hexadecimal=settings.hex), delta, ttl_s=ttl_s, owner=owner
        )
    show(settings, result, str(result.value))
