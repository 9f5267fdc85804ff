"""kvctl cas"""

from __future__ import annotations

from pathlib import Path
from typing import NoReturn

import click

from kvctl import library
from kvctl.arguments.encoding import from_typed, to_cell
from kvctl.arguments.options import check_one_expiry, key_ttl_option, lease_id_option, owner_option
from kvctl.arguments.parameters import BYTES, REVISION
from kvctl.cluster.connection import connect
from kvctl.failure import exit_false
from kvctl.input_output import value_file_option, value_of
from kvctl.printing.output import show
from kvctl.settings import Command, Settings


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
@value_file_option
@click.option("--delete", is_flag=True, help="Delete the key instead of storing a value.")
@lease_id_option(type=REVISION, help="Attach the key to this lease (0: to none).")
@key_ttl_option(help="Delete the key after this time, such as 30m.")
@click.option(
    "--keep-expiry", "--keep-lease", is_flag=True, help="Keep the key's deadline or lease, if it has one."
)
@owner_option
def cas(
    settings: Settings,
    *,
    key: str,
    value: str | None,
    expect: int,
    file: Path | None,
    delete: bool,
    lease_id: int | None,
    ttl_s: float | None,
    keep_expiry: bool,
    owner: str | None,
) -> None:
    """Compare-and-swap: write a key only if it is unchanged.

    If the key's modification revision differs from --expect, nothing changes and the exit code is 1. 'kvctl
    get KEY --metadata' shows that revision under MODIFIED; in JSON it is mod_revision.

    The value is VALUE or the contents of --file. It is read from stdin if VALUE is - or both are omitted. A
    key that has a deadline or a lease needs --keep-expiry, --ttl or --lease.

    \b
    kvctl cas lock --expect 0 me
    kvctl cas counter --expect 17 4
    date | kvctl cas session/7 --expect 21 --keep-expiry
    kvctl cas lock --expect 18 --delete
    """
    if delete and (keep_expiry or (value, file, lease_id, ttl_s) != (None, None, None, None)):
        raise click.UsageError(
            "--delete cannot be combined with VALUE, --file, --lease, --ttl or --keep-expiry"
        )
    check_one_expiry(lease_id, ttl_s, keep_expiry)
    name = from_typed(key, hexadecimal=settings.hex)
    stored = None if delete else value_of(value, file, hexadecimal=settings.hex)
    # Usually an unset variable or a failed producer.
    if stored == b"" and value in (None, "-") and file is None:
        raise click.UsageError("no value: stdin is empty; specify VALUE, --file or --delete")
    with connect(settings) as client:
        if stored is None:
            result = client.kv.compare_and_delete(name, expected_revision=expect, owner=owner)
        else:
            keeps_deadline = False
            if lease_id is None and ttl_s is None:
                lease_id, keeps_deadline = _expiry_to_keep(client, name, owner, expect, may_keep=keep_expiry)
            result = client.kv.compare_and_set(
                name,
                stored,
                expected_revision=expect,
                lease_id=lease_id or 0,
                ttl_s=ttl_s,
                keep_expiry=keeps_deadline,
                owner=owner,
            )
    if result.succeeded:
        show(settings, result, f"revision {result.header.revision}")
        return
    show(settings, result)
    _exit_changed(settings, name, expect, result.current)


def _exit_changed(settings: Settings, key: bytes, expect: int, current: library.KeyValue | None) -> NoReturn:
    shown = to_cell(key, hexadecimal=settings.hex)
    found = f"is at revision {current.mod_revision}" if current else "does not exist"
    expected = f"revision {expect}" if expect else "no such key"
    exit_false(
        settings, f"nothing was changed: {shown} {found}, expected {expected}", reason="COMPARE_FAILED"
    )


def _expiry_to_keep(
    client: library.SyncClient, key: bytes, owner: str | None, revision: int, *, may_keep: bool
) -> tuple[int, bool]:
    """Returns the lease (or 0) of a key that is at this revision, and whether it has a deadline. Raises
    UsageError if the caller has not said what becomes of them."""
    try:
        current = client.kv.get(key, owner=owner).kv if revision else None
    except library.PermissionDenied as error:
        error.add_note("The key's lease is unknown. Specify --lease ID, or --lease 0 for none.")
        raise
    if current is None or current.mod_revision != revision:
        return 0, False
    if not may_keep and (current.lease_id or current.expire_time):
        expiry = f"lease {current.lease_id}" if current.lease_id else "a deadline"
        raise click.UsageError(
            f"the key has {expiry}; specify --keep-expiry, or --lease 0 to make the key permanent"
        )
    return current.lease_id, current.expire_time is not None
