"""kvctl lease"""

from __future__ import annotations

import time
from typing import Any

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.encoding import to_cell
from kvctl.arguments.parameters import POSITIVE, TTL
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.printing.output import Columns, show, show_each
from kvctl.settings import Command, Settings

_COLUMNS: Columns[library.Lease] = {
    "ID": lambda each: each.lease_id,
    "TTL": lambda each: each.ttl_s,
    "REMAINING": lambda each: each.remaining_s,
    "CREATED": lambda each: each.create_revision,
}


@click.group(cls=CommandGroup)
def lease() -> None:
    """Grant, renew, revoke and inspect leases.

    A lease expires unless it is renewed within its time to live (TTL). Its attached keys are then deleted.

    \b
    kvctl lease grant 30
    kvctl lease keep-alive 1234
    kvctl lease list
    """


@lease.command(cls=Command)
@click.argument("ttl_s", metavar="TTL", type=TTL)
@click.option(
    "--id",
    "lease_id",
    type=POSITIVE,
    metavar="ID",
    help="ID for the new lease (default: assigned automatically).",
)
def grant(settings: Settings, *, ttl_s: float, lease_id: int | None) -> None:
    """Grant a lease with a TTL, such as 30 or 5m, and print its ID.

    \b
    id=$(kvctl lease grant 30)
    kvctl put online/alice gateway-3 --lease $id
    kvctl lease keep-alive $id
    """
    with connect(settings) as client:
        granted = client.lease.grant(ttl_s, lease_id=lease_id or 0)
    show(settings, granted, str(granted.lease_id))


@lease.command("keep-alive", cls=Command)
@click.argument("lease_id", metavar="ID", type=POSITIVE)
@click.option("--once", is_flag=True, help="Renew the lease once and exit.")
def keep_alive(settings: Settings, *, lease_id: int, once: bool) -> None:
    """Renew a lease until Ctrl-C.

    The renewal interval is one third of the TTL. Exits with code 1 if the lease does not exist, expires or is
    revoked.

    \b
    kvctl lease keep-alive 1234
    """
    with connect(settings) as client:
        while True:
            kept = client.lease.keep_alive(lease_id)
            show(settings, kept, f"renewed for {kept.ttl_s:g} s")
            if once:
                return
            time.sleep(kept.ttl_s / 3)


@lease.command(cls=Command)
@click.argument("lease_id", metavar="ID", type=POSITIVE)
def revoke(settings: Settings, *, lease_id: int) -> None:
    """Revoke a lease and delete its keys.

    \b
    kvctl lease revoke 5678
    """
    with connect(settings) as client:
        revoked = client.lease.revoke(lease_id)
    show(settings, revoked, f"deleted {revoked.deleted}")


@lease.command(cls=Command)
@click.argument("lease_id", metavar="ID", type=POSITIVE)
@click.option("--keys", is_flag=True, help="Also print the attached keys, one per line.")
@consistency_option
def ttl(settings: Settings, *, lease_id: int, keys: bool, consistency: library.Consistency) -> None:
    """Show the remaining TTL of a lease.

    \b
    kvctl lease ttl 1234 --keys
    """
    with connect(settings) as client:
        found = client.lease.get(lease_id, keys=keys, consistency=consistency)
    answer: dict[str, Any] = {"header": found.header, "lease": found.lease}
    if keys:
        answer |= {"keys": [{"key": key} for key in found.keys or ()], "more_keys": found.more_keys}
    show(
        settings,
        answer,
        f"{found.lease.remaining_s:g} s of {found.lease.ttl_s:g} s",
        *(to_cell(key, hexadecimal=settings.hex) for key in found.keys or ()),
        notes=["the key list is truncated; the lease has more keys"] if found.more_keys else [],
    )


@lease.command("list", cls=Command)
@consistency_option
def list_(settings: Settings, *, consistency: library.Consistency) -> None:
    """List all leases, ordered by ID.

    \b
    kvctl lease list
    """
    leases: list[library.Lease] = []
    with connect(settings) as client:
        token = ""
        while True:
            page = client.lease.list(page_size=1_000, page_token=token, consistency=consistency)
            leases.extend(page.leases)
            token = page.next_page_token
            if not token:
                break
    show_each(settings, leases, _COLUMNS)
