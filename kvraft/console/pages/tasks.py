"""Background tasks: nodes that catch up, erasures and file compaction."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

from kvraft.client import AuditAction, AuditEntry, Erasure, PermissionDenied
from kvraft.console.page_request import PageRequest
from kvraft.console.pages.audit import search
from kvraft.console.pages.nodes import read_cluster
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
    backups_until: datetime | None


@page("/tasks", "Tasks")
async def tasks(request: PageRequest) -> Mapping[str, object]:
    """Shows learners, running compactions and the latest erasures."""
    view = await read_cluster(request)
    entries: list[AuditEntry] = []
    if not request.is_live:
        with suppress(PermissionDenied):
            entries, _ = await search(request.client, lambda entry: entry.action is AuditAction.ERASE_USER)
    return {
        "view": view,
        "joining": [node for node in view.nodes if node.member.learner],
        "compacting": [
            node for node in view.nodes if node.status and node.status.compacted_bytes is not None
        ],
        "erased": [await _erased(request, entry) for entry in entries[:ERASURES]],
    }


async def _erased(request: PageRequest, entry: AuditEntry) -> ErasedUser:
    responses = await request.client.admin.erasure(entry.revision)
    erasures = {endpoint: result for endpoint, result in responses.items() if isinstance(result, Erasure)}
    clean = [endpoint for endpoint, erasure in erasures.items() if erasure.is_clean]
    waiting = [endpoint for endpoint in responses if endpoint not in clean]
    backups = [erasure.backups_until for erasure in erasures.values() if erasure.backups_until]
    return ErasedUser(entry, clean, waiting, max(backups, default=None))
