"""The backup download, and the status of scheduled and manual backups."""

from __future__ import annotations

from collections.abc import Mapping

from kvraft.backup.schedule import AT_WORK, DONE
from kvraft.client import Access, Client, Grant, Lease, LeaseNotFound, PermissionDenied, Resource
from kvraft.console.page_request import PageRequest
from kvraft.console.pages.audit import search
from kvraft.console.table import holders_of, page


@page("/backups", "Backups", holders_of("read:cluster", "read:all-data"))
async def backups(request: PageRequest) -> Mapping[str, object]:
    """Lists the backups in the audit log."""
    try:
        made, _ = await search(request.client, lambda entry: entry.subject.startswith("Backup"))
    except PermissionDenied:
        made = []
    return {
        "may": request.is_allowed(Grant(Access.READ, Resource.ALL_DATA)),
        "done": await _lease(request.client, DONE),
        "at_work": await _lease(request.client, AT_WORK),
        "made": made,
    }


async def _lease(client: Client, lease_id: int) -> Lease | None:
    try:
        return (await client.lease.get(lease_id)).lease
    except (LeaseNotFound, PermissionDenied):
        return None
