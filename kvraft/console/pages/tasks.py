"""Background tasks: nodes that catch up, erasures and file compaction."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from kvraft.client import AuditAction, AuditEntry, Client, Erasure, KvraftError
from kvraft.client.cell_health import LIST_S
from kvraft.console.page_request import PageRequest
from kvraft.console.pages.audit import search
from kvraft.console.pages.nodes import cluster_admin, read_cluster
from kvraft.console.table import page

ERASURES = 10


@dataclass(frozen=True, slots=True)
class ErasedUser:
    """An erasure and its progress."""

    entry: AuditEntry
    clean: list[str]
    """Endpoints of nodes whose files hold nothing of the user any more."""
    waiting: list[str]
    """The other endpoints, including unreachable ones."""
    due_time: datetime | None
    """When the last node expects to begin its rewrite."""
    backups_until: datetime | None


@page("/tasks", "Tasks")
async def tasks(request: PageRequest) -> Mapping[str, object]:
    """Shows learners, running compactions and the latest erasures."""
    view = await read_cluster(request)
    erased: list[ErasedUser] = []
    unavailable: list[int] = []
    if not request.is_live and request.is_allowed(*cluster_admin(request)):
        for cell_id, client in (await request.session.cell_clients()).items():
            try:
                erased += await _erasures(client.with_timeout(LIST_S))
            except KvraftError:
                unavailable.append(cell_id)
    return {
        "view": view,
        "joining": [node for node in view.nodes if node.member.learner],
        "compacting": [
            node for node in view.nodes if node.status and node.status.compacted_bytes is not None
        ],
        "erased": sorted(erased, key=lambda each: each.entry.time, reverse=True)[:ERASURES],
        "unavailable": unavailable,
    }


async def _erasures(client: Client) -> list[ErasedUser]:
    """Returns the latest erasures of one cell."""
    entries, _ = await search(
        client, lambda entry: entry.action is AuditAction.ERASE_USER, with_deletions=False
    )
    return await asyncio.gather(*(_erased(client, entry) for entry in entries[:ERASURES]))


async def _erased(client: Client, entry: AuditEntry) -> ErasedUser:
    responses = await client.admin.erasure(entry.revision)
    erasures = {endpoint: result for endpoint, result in responses.items() if isinstance(result, Erasure)}
    clean = [endpoint for endpoint, erasure in erasures.items() if erasure.is_clean]
    waiting = [endpoint for endpoint in responses if endpoint not in clean]
    backups = [erasure.backups_until for erasure in erasures.values() if erasure.backups_until]
    due = [erasure.rewrite_time for erasure in erasures.values() if erasure.rewrite_time]
    return ErasedUser(entry, clean, waiting, max(due, default=None), max(backups, default=None))
