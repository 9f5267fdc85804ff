"""Leases, and what ends with them."""

from __future__ import annotations

from collections.abc import Mapping

from kvraft.backup.schedule import AT_WORK, DONE, LOADED
from kvraft.console.page_request import Asked, link
from kvraft.console.pages.nodes import operates
from kvraft.console.plans import Plan
from kvraft.console.table import action, page

ROWS = 50
OF_NODES = {
    AT_WORK: "marks a backup in progress",
    DONE: "records the time of the last scheduled backup",
    LOADED: "records this week's test restore of a backup",
}
"""Those that the nodes hold themselves."""


@page("/leases", "Leases")
async def leases(asked: Asked) -> Mapping[str, object]:
    """All of them."""
    read = await asked.client.lease.list(page_size=ROWS, page_token=asked.text("after"))
    return {
        "leases": read.leases,
        "of_nodes": OF_NODES,
        "next": link("/leases", after=read.next_page_token) if read.next_page_token else "",
    }


@page("/lease", "Lease", in_menu=False)
async def lease(asked: Asked) -> Mapping[str, object]:
    """One, with its keys and sessions."""
    found = await asked.client.lease.get(asked.number("id"), keys=True)
    sessions = await asked.client.sessions.list(
        lease_id=asked.number("id"), page_size=ROWS, allow_partial=True
    )
    return {
        "lease": found.lease,
        "of_nodes": OF_NODES,
        "keys": found.keys,
        "more_keys": found.more_keys,
        "sessions": sessions.sessions,
        "more_sessions": bool(sessions.next_page_token),
        "unavailable": sessions.unavailable_cell_ids,
    }


@action("Revoke", operates)
async def revoke_lease(asked: Asked) -> Plan:
    """With its keys and sessions."""
    lease_id = asked.number("id")
    found = await asked.client.lease.get(lease_id, keys=True)
    count = len(found.keys or ())

    async def do() -> str:
        revoked = await asked.client.lease.revoke(lease_id)
        return f"The lease was revoked and {revoked.deleted:,} keys were deleted."

    return Plan(
        title=f"Revoke lease {lease_id}",
        effects=(
            f"{'More than ' if found.more_keys else ''}{count:,} attached keys will be deleted.",
            "Locks, election leaderships and sessions that use this lease will be lost.",
        ),
        do=do,
        back="/leases",
        seen=found.lease.create_revision,
        typed=str(lease_id) if count else "",
    )
