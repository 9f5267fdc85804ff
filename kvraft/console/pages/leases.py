"""Leases, with their keys and sessions."""

from __future__ import annotations

from collections.abc import Mapping

from kvraft.backup.schedule import AT_WORK, DONE, LOADED
from kvraft.console.page_request import PageRequest, link
from kvraft.console.pages.nodes import cluster_admin
from kvraft.console.plans import Plan
from kvraft.console.table import action, page

ROWS = 50
INTERNAL_LEASES = {
    AT_WORK: "marks a backup in progress",
    DONE: "records the time of the last scheduled backup",
    LOADED: "records this week's test restore of a backup",
}
"""The purpose of each lease that the nodes hold themselves."""


@page("/leases", "Leases")
async def leases(request: PageRequest) -> Mapping[str, object]:
    """Lists the leases."""
    read = await request.client.lease.list(page_size=ROWS, page_token=request.text("after"))
    return {
        "leases": read.leases,
        "internal_leases": INTERNAL_LEASES,
        "next": link("/leases", after=read.next_page_token) if read.next_page_token else "",
    }


@page("/lease", "Lease", in_menu=False)
async def lease(request: PageRequest) -> Mapping[str, object]:
    """Shows a lease with its keys and sessions."""
    found = await request.client.lease.get(request.number("id"), keys=True)
    sessions = await request.client.sessions.list(
        lease_id=request.number("id"), page_size=ROWS, allow_partial=True
    )
    return {
        "lease": found.lease,
        "internal_leases": INTERNAL_LEASES,
        "keys": found.keys,
        "more_keys": found.more_keys,
        "sessions": sessions.sessions,
        "more_sessions": bool(sessions.next_page_token),
        "unavailable": sessions.unavailable_cell_ids,
    }


@action("Revoke", cluster_admin)
async def revoke_lease(request: PageRequest) -> Plan:
    """Revokes a lease, which deletes its keys and closes its sessions."""
    lease_id = request.number("id")
    found = await request.client.lease.get(lease_id, keys=True)
    count = len(found.keys or ())

    async def apply() -> str:
        revoked = await request.client.lease.revoke(lease_id)
        return f"The lease was revoked and {revoked.deleted:,} keys were deleted."

    return Plan(
        title=f"Revoke lease {lease_id}",
        effects=(
            f"{'More than ' if found.more_keys else ''}{count:,} attached keys will be deleted.",
            "Locks, election leaderships and sessions that use this lease will be lost.",
        ),
        apply=apply,
        back="/leases",
        version=found.lease.create_revision,
        phrase=str(lease_id) if count else "",
    )
