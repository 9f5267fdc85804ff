"""Background tasks: nodes that catch up, erasures and file compaction."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

from kvraft.client import AuditAction, AuditEntry, Erasure, PermissionDenied
from kvraft.console.page_request import Asked
from kvraft.console.pages.audit import search
from kvraft.console.pages.nodes import look
from kvraft.console.table import page

ERASURES = 10


@dataclass(frozen=True, slots=True)
class ErasedUser:
    """An erasure, and how far it is."""

    entry: AuditEntry
    clean: list[str]
    """Endpoints of nodes whose files hold nothing of the user any more."""
    waiting: list[str]
    """The others, and those that do not answer."""
    backups_until: datetime | None


@page("/tasks", "Tasks")
async def tasks(asked: Asked) -> Mapping[str, object]:
    """The newest of each kind."""
    view = await look(asked)
    entries: list[AuditEntry] = []
    if not asked.is_live:
        with suppress(PermissionDenied):
            entries, _ = await search(asked.client, lambda entry: entry.action is AuditAction.ERASE_USER)
    return {
        "view": view,
        "joining": [node for node in view.nodes if node.member.learner],
        "compacting": [
            node for node in view.nodes if node.status and node.status.compacted_bytes is not None
        ],
        "erased": [await _erased(asked, entry) for entry in entries[:ERASURES]],
    }


async def _erased(asked: Asked, entry: AuditEntry) -> ErasedUser:
    answers = await asked.client.admin.erasure(entry.revision)
    clean = [endpoint for endpoint, each in answers.items() if isinstance(each, Erasure) and each.is_clean]
    backups = [
        each.backups_until for each in answers.values() if isinstance(each, Erasure) and each.backups_until
    ]
    return ErasedUser(
        entry, clean, [each for each in answers if each not in clean], max(backups, default=None)
    )
