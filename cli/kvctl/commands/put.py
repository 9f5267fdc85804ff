"""kvctl put"""

from __future__ import annotations

from pathlib import Path

import click

from kvctl.arguments.encoding import from_typed, to_cell
from kvctl.arguments.options import check_one_expiry, key_ttl_option, lease_id_option, owner_option
from kvctl.arguments.parameters import BYTES
from kvctl.cluster.connection import connect
from kvctl.input_output import value_file_option, value_of
from kvctl.printing.output import show
from kvctl.settings import Command, Settings


@click.command(cls=Command)
@click.argument("key", type=BYTES)
@click.argument("value", type=BYTES, required=False)
@value_file_option
@click.option("--print-previous", is_flag=True, help="Also print the key's previous value.")
@lease_id_option(
    help="Attach the key to this lease. The key is deleted when the lease expires or is revoked."
)
@key_ttl_option(help="Delete the key after this time, such as 30m.")
@click.option("--keep-expiry", is_flag=True, help="Keep the key's deadline or lease. The key must exist.")
@owner_option
def put(
    settings: Settings,
    *,
    key: str,
    value: str | None,
    file: Path | None,
    print_previous: bool,
    lease_id: int | None,
    ttl_s: float | None,
    keep_expiry: bool,
    owner: str | None,
) -> None:
    """Store a value under a key.

    Prints the new revision. The value is VALUE or the contents of --file. It is read from stdin if VALUE is -
    or both are omitted. Files and stdin are stored as raw bytes, even with --hex. The key is permanent
    unless it has --ttl, --lease or --keep-expiry.

    \b
    kvctl put greeting hello
    kvctl put code/alice 4711 --ttl 5m
    kvctl put avatar --file avatar.png
    date | kvctl put now
    kvctl put -- temperature -3
    """
    check_one_expiry(lease_id, ttl_s, keep_expiry)
    stored = value_of(value, file, hexadecimal=settings.hex)
    with connect(settings) as client:
        result = client.kv.put(
            from_typed(key, hexadecimal=settings.hex),
            stored,
            return_previous=print_previous,
            lease_id=lease_id or 0,
            ttl_s=ttl_s,
            keep_expiry=keep_expiry,
            owner=owner,
        )
    stored_at = f"revision {result.header.revision}"
    if not print_previous:
        show(settings, result, stored_at, without=("previous",))
        return
    old = result.previous
    before = f"previous {to_cell(old.value, hexadecimal=settings.hex)}" if old else "no previous value"
    show(settings, result, stored_at, before)
