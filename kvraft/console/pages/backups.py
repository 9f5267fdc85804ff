"""Backups: one to take home, and what is known of those that the cluster makes."""

from __future__ import annotations

from collections.abc import Mapping

from kvraft.backup.schedule import AT_WORK, DONE
from kvraft.client import Access, Client, Grant, Lease, LeaseNotFound, PermissionDenied, Resource
from kvraft.console.page_request import Asked
from kvraft.console.pages.audit import search
from kvraft.console.table import page


@page("/backups", "Backups")
async def backups(asked: Asked) -> Mapping[str, object]:
    """Lists the backups in the audit log."""
    try:
        made, _ = await search(asked.client, lambda entry: entry.subject.startswith("Backup"))
    except PermissionDenied:
        made = []
    return {
        "may": await asked.may(Grant(Access.READ, Resource.ALL_DATA)),
        "done": await _lease(asked.client, DONE),
        "at_work": await _lease(asked.client, AT_WORK),
        "made": made,
    }


async def _lease(client: Client, lease_id: int) -> Lease | None:
    try:
        return (await client.lease.get(lease_id)).lease
    except (LeaseNotFound, PermissionDenied):
        return None
