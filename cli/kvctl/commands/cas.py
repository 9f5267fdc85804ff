"""kvctl cas"""

from __future__ import annotations

import click

from kvctl.arguments.encoding import from_typed, to_cell
from kvctl.arguments.parameters import BYTES, REVISION
from kvctl.cluster.connection import connect
from kvctl.failure import exit_false
from kvctl.printing.output import show
from kvctl.settings import Command, Settings, pass_settings


@click.command(cls=Command)
@click.argument("key", type=BYTES)
@click.argument("value", type=BYTES, required=False)
@click.option(
    "--expect",
    type=REVISION,
    required=True,
    metavar="REVISION",
    help="Expected modification revision of the key (0: the key must not exist).",
)
@click.option("--delete", is_flag=True, help="Delete the key instead of storing a value.")
@pass_settings
def cas(settings: Settings, *, key: str, value: str | None, expect: int, delete: bool) -> None:
    """Compare-and-swap: write a key only if it is unchanged.

    If the key's modification revision differs from --expect, nothing changes and the exit code is 1. 'kvctl
    get KEY --metadata' shows that revision under MODIFIED; in JSON it is mod_revision.

    \b
    kvctl cas lock --expect 0 me
    kvctl cas counter --expect 17 4
    kvctl cas lock --expect 18 --delete
    """
    if (value is None) != delete:
        raise click.UsageError("specify exactly one of VALUE and --delete")
    name = from_typed(key, hexadecimal=settings.hex)
    with connect(settings) as client:
        if value is None:
            result = client.kv.compare_and_delete(name, expected_revision=expect)
        else:
            stored = from_typed(value, hexadecimal=settings.hex)
            result = client.kv.compare_and_set(name, stored, expected_revision=expect)
    if result.succeeded:
        show(settings, result, f"revision {result.header.revision}")
        return
    show(settings, result)
    shown = to_cell(name, hexadecimal=settings.hex)
    found = f"is at revision {result.current.mod_revision}" if result.current else "does not exist"
    expected = f"revision {expect}" if expect else "no such key"
    exit_false(
        settings, f"nothing was changed: {shown} {found}, expected {expected}", reason="COMPARE_FAILED"
    )
