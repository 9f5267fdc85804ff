"""kvctl touch"""

from __future__ import annotations

import click

from kvctl.arguments.encoding import from_typed, to_cell
from kvctl.arguments.options import key_ttl_option, owner_option
from kvctl.arguments.parameters import BYTES
from kvctl.arguments.units import time_text
from kvctl.cluster.connection import connect
from kvctl.failure import exit_false
from kvctl.printing.output import show
from kvctl.settings import Command, Settings


@click.command(cls=Command)
@click.argument("key", type=BYTES)
@key_ttl_option(required=True, help="Delete the key after this time, such as 30m.")
@owner_option
def touch(settings: Settings, *, key: str, ttl_s: float, owner: str | None) -> None:
    """Give a key a new deadline.

    Prints the deadline, and with -o json also the value. Exits with code 1 if the key does not exist.

    \b
    kvctl touch session/7 --ttl 30m
    """
    name = from_typed(key, hexadecimal=settings.hex)
    with connect(settings) as client:
        result = client.kv.touch(name, ttl_s=ttl_s, owner=owner)
    if result.kv is None or result.kv.expire_time is None:
        show(settings, result)
        exit_false(settings, f"{to_cell(name, hexadecimal=settings.hex)} does not exist", reason="NOT_FOUND")
    show(settings, result, f"expires at {time_text(result.kv.expire_time)}")
