"""Leases, with their keys and sessions."""

from __future__ import annotations

from collections.abc import Mapping

from kvraft.api.limits import PAGE_SIZE_MAX
from kvraft.backup.schedule import AT_WORK, DONE, LOADED
from kvraft.console.page_request import PageRequest, link
from kvraft.console.pages.nodes import cluster_admin
from kvraft.console.plans import Plan
from kvraft.console.table import action, holders_of, page

ROWS = 50
INTERNAL_LEASES = {
    AT_WORK: "marks a backup in progress",
    DONE: "records the time of the last scheduled backup",
    LOADED: "records this week's test restore of a backup",
}
"""The purpose of each lease that the nodes hold themselves."""


@page("/leases", "Leases", holders_of("read:cluster"))
async def leases(request: PageRequest) -> Mapping[str, object]:
    """Lists the leases."""
    read = await request.client.lease.list(page_size=ROWS, page_token=request.text("after"))
    return {
        "leases": read.leases,
        "internal_leases": INTERNAL_LEASES,
        "next": link("/leases", after=read.next_page_token) if read.next_page_token else "",
    }


@page("/lease", "Lease", holders_of("read:cluster"), in_menu=False)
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
    open_sessions = await request.client.sessions.list(lease_id=lease_id, page_size=PAGE_SIZE_MAX)
    epochs = [(each.user_id, each.device_id, each.epoch) for each in open_sessions.sessions]
    users = len({each.user_id for each in open_sessions.sessions})

    async def apply() -> str:
        revoked = await request.client.lease.revoke(lease_id)
        return f"The lease was revoked and {revoked.deleted:,} keys were deleted."

    return Plan(
        title=f"Revoke lease {lease_id}",
        effects=(
            f"{'More than ' if found.more_keys else ''}{count:,} attached keys will be deleted.",
            f"{'More than ' if open_sessions.next_page_token else ''}{len(epochs):,} sessions of {users:,} "
            "users will be closed. To close only one, use the page of its user.",
            "Locks and election leaderships that use this lease will be lost.",
        ),
        apply=apply,
        back="/leases",
        state=(found.lease.create_revision, hash((found.keys, *epochs))),
        phrase=str(lease_id),
    )
