"""kvctl elect"""

from __future__ import annotations

import click

from kvctl.arguments.encoding import to_cell
from kvctl.arguments.options import held_ttl_option
from kvctl.arguments.parameters import BYTES
from kvctl.cluster.connection import checked, connect_async
from kvctl.input_output import typed_value
from kvctl.printing.output import show
from kvctl.process.signals import run as run_async
from kvctl.settings import Command, Settings


@click.command(cls=Command)
@click.argument("name")
@click.argument("value", type=BYTES, required=False)
@held_ttl_option(help="Lease TTL: how long leadership persists if kvctl crashes.")
@click.option("--listen", is_flag=True, help="Print the current leader and each change, without campaigning.")
def elect(settings: Settings, *, name: str, value: str | None, ttl_s: float, listen: bool) -> None:
    """Campaign in a leader election, or observe one.

    Campaigns in the election NAME with VALUE. Once elected, prints the value and the fencing token, and holds
    leadership until Ctrl-C. Exits with code 8 if leadership is lost.

    \b
    kvctl elect scheduler host-3
    kvctl elect scheduler --listen
    """
    if listen == (value is not None):
        raise click.UsageError("specify either a VALUE to campaign with or --listen")
    if value is None:
        run_async(_listen(settings, name))
    else:
        run_async(_lead(settings, name, typed_value(value, hexadecimal=settings.hex), ttl_s))


async def _lead(settings: Settings, name: str, value: bytes, ttl_s: float) -> None:
    async with connect_async(settings) as client:
        with checked():
            election = client.election(name)
        async with await election.campaign(value, ttl_s=ttl_s) as leadership:
            _print(settings, value, leadership.fencing_token)
            await leadership.lost.wait()


async def _listen(settings: Settings, name: str) -> None:
    async with connect_async(settings) as client:
        with checked():
            election = client.election(name)
        async for leader in election.observe():
            if leader is not None:
                _print(settings, leader.value, leader.fencing_token)
            else:
                show(settings, None, "no leader")


def _print(settings: Settings, value: bytes, fencing_token: int) -> None:
    answer = {"value": value, "fencing_token": fencing_token}
    show(settings, answer, f"{to_cell(value, hexadecimal=settings.hex)}\t{fencing_token}")
