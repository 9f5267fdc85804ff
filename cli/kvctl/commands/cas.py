"""kvctl cas"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from kvctl.arguments.encoding import from_typed, to_cell
from kvctl.arguments.options import lease_id_option
from kvctl.arguments.parameters import BYTES, REVISION
from kvctl.cluster.connection import connect
from kvctl.failure import exit_false
from kvctl.input_output import value_file_option, value_of
from kvctl.printing.output import show
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import SyncClient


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
@click.option("--keep-lease", is_flag=True, help="Keep the key attached to its current lease, if it has one.")
@pass_settings
def cas(
    settings: Settings,
    *,
    key: str,
    value: str | None,
    expect: int,
    file: Path | None,
    delete: bool,
    lease_id: int | None,
    keep_lease: bool,
) -> None:
    """Compare-and-swap: write a key only if it is unchanged.

    If the key's modification revision differs from --expect, nothing changes and the exit code is 1. 'kvctl
    get KEY --metadata' shows that revision under MODIFIED; in JSON it is mod_revision.

    The value is VALUE or the contents of --file. It is read from stdin if VALUE is - or both are omitted. A
    key that has a lease needs --keep-lease or --lease.

    \b
    kvctl cas lock --expect 0 me
    kvctl cas counter --expect 17 4
    date | kvctl cas session/7 --expect 21 --keep-lease
    kvctl cas lock --expect 18 --delete
    """
    if delete and (keep_lease or (value, file, lease_id) != (None, None, None)):
        raise click.UsageError("--delete cannot be combined with VALUE, --file, --lease or --keep-lease")
    if keep_lease and lease_id is not None:
        raise click.UsageError("specify either --lease or --keep-lease, not both")
    name = from_typed(key, hexadecimal=settings.hex)
    stored = None if delete else value_of(value, file, hexadecimal=settings.hex)
    # Usually an unset variable or a failed producer.
    if stored == b"" and value in (None, "-") and file is None:
        raise click.UsageError("no value: stdin is empty; specify VALUE, --file or --delete")
    with connect(settings) as client:
        if stored is None:
            result = client.kv.compare_and_delete(name, expected_revision=expect)
        else:
            if lease_id is None:
                lease_id = _lease_to_keep(client, name, expect, keep_lease=keep_lease)
            result = client.kv.compare_and_set(name, stored, expected_revision=expect, lease_id=lease_id)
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


def _lease_to_keep(client: SyncClient, key: bytes, revision: int, *, keep_lease: bool) -> int:
    """Returns the lease of a key that is at this revision, or 0. A change of lease changes the revision, so
    the comparison covers it. Raises UsageError if the caller has not said what becomes of the lease."""
    from kvraft.client import PermissionDenied

    try:
        current = client.kv.get(key).kv if revision else None
    except PermissionDenied as error:
        error.add_note("The key's lease is unknown. Specify --lease ID, or --lease 0 for none.")
        raise
    lease_id = current.lease_id if current and current.mod_revision == revision else 0
    if lease_id and not keep_lease:
        raise click.UsageError(
            f"the key has lease {lease_id}; specify --keep-lease, or --lease 0 to make the key permanent"
        )
    return lease_id
