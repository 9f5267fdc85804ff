"""kvctl export"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from itertools import chain
from pathlib import Path

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.encoding import from_typed
from kvctl.arguments.options import owner_option
from kvctl.arguments.parameters import BYTES
from kvctl.cluster.connection import connect
from kvctl.import_export.key_lines import render
from kvctl.input_output import OUTPUT
from kvctl.printing.output import print_note
from kvctl.printing.progress import bar
from kvctl.process.files import STDOUT, open_output
from kvctl.settings import Command, Settings
from kvraft.api.limits import OWNED_KEY_BYTES_MAX

TOLD_KEYS = 1_000
"""The bar moves after so many."""


@click.command(cls=Command)
@click.option("--prefix", type=BYTES, default="", metavar="PREFIX", help="Export only keys with this prefix.")
@click.option(
    "--file",
    "-f",
    "file",
    type=OUTPUT,
    metavar="FILE",
    help="Output file, compressed if its name ends in .gz (default: stdout).",
)
@consistency_option
@owner_option
@click.option("--no-owned-keys", is_flag=True, help="Export only the keys without an owner.")
def export(
    settings: Settings,
    *,
    prefix: str,
    file: Path | None,
    consistency: library.Consistency,
    owner: str | None,
    no_owned_keys: bool,
) -> None:
    """Export keys and values as JSON Lines.

    Writes a snapshot at one revision for 'kvctl import'. Data that is not UTF-8 is base64-encoded. The output
    file appears only when complete. A key has its deadline as expire_time, or the remaining time of its lease
    as ttl_s.

    The keys of all owners follow, each with its owner. They are not part of the snapshot. Once a cluster has
    had such keys, an export needs read access to all users, --owner or --no-owned-keys.

    \b
    kvctl export -f keys.jsonl.gz
    kvctl export --prefix users/ | kvctl --endpoints 10.1.0.1:7001 import -
    kvctl export --consistency stale -f rescued.jsonl     # works after quorum loss
    """
    if no_owned_keys and owner is not None:
        raise click.UsageError("specify either --owner or --no-owned-keys")
    keys = library.KeyRange.prefix(from_typed(prefix, hexadecimal=settings.hex))

    def total() -> int:
        return client.kv.count(keys, consistency=consistency, owner=owner).count

    count = 0
    ttls_s: dict[int, float] = {}
    hidden = file in (None, STDOUT) and sys.stdout.isatty()
    with (
        connect(settings) as client,
        open_output(file) as out,
        bar("exporting", total, is_hidden=hidden) as tell,
    ):
        found = ((owner, kv) for kv in client.kv.stream_range(keys, consistency=consistency, owner=owner))
        owned = _owned_keys(client, keys, consistency) if owner is None and not no_owned_keys else ()
        for key_owner, kv in chain(found, owned):
            if kv.lease_id and kv.lease_id not in ttls_s:
                ttls_s[kv.lease_id] = _remaining_s(client, kv, consistency)
            out.write(render(kv, ttls_s.get(kv.lease_id), key_owner))
            count += 1
            if count % TOLD_KEYS == 0:
                tell(count, f"{count:,} keys")
    if file is not None:
        print_note(f"{count:,} keys")


def _owned_keys(
    client: library.SyncClient, keys: library.KeyRange, consistency: library.Consistency
) -> Iterator[tuple[str, library.KeyValue]]:
    """Yields the keys of all owners, each after its owner. Raises KvraftError."""
    if len(keys.start) > OWNED_KEY_BYTES_MAX:
        return
    try:
        # Revisions belong to one cell, so a minimum is replaced with the strongest level.
        yield from client.kv.owned_keys(
            keys, consistency=library.STALE if consistency is library.STALE else library.LINEARIZABLE
        )
    except library.PermissionDenied as error:
        error.add_note("The export lacks the keys with an owner. Grant read:users:, or pass --no-owned-keys.")
        raise
    except library.KvraftError as error:
        if error.reason not in ("FEATURE_LEVEL", "UNIMPLEMENTED"):  # an older cluster has no such keys
            raise


def _remaining_s(client: library.SyncClient, kv: library.KeyValue, consistency: library.Consistency) -> float:
    """Returns the remaining time of a key's lease, or 0 if it has ended since the snapshot. Raises
    KvraftError."""
    try:
        return client.lease.get(kv.lease_id, consistency=consistency).lease.remaining_s
    except library.LeaseNotFound as error:
        current = client.kv.get(kv.key, consistency=consistency).kv
        if current is None or current.lease_id != kv.lease_id:
            return 0.0
        error.add_note(
            "A key's lease is ending, or belongs to another principal. Try again, or use the admin role."
        )
        raise
