"""A user's conversations with their settings, without any message content."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from kvraft.api.limits import PAGE_SIZE_MAX
from kvraft.client import Client, Contact, ConversationSettings, NotFound, PermissionDenied

ROWS_MAX = 100
"""Limit on the conversations with history, and again on those that have only settings."""


@dataclass(slots=True)
class Row:
    """One conversation. Exactly one of the IDs is set."""

    peer_id: str
    group_id: str
    unread_count: int = 0
    active_time: datetime | None = None
    mute_until: datetime | None = None
    disappear_after_s: float | None = None
    is_incomplete: bool = False
    """Whether the group's options are unknown, because it is unavailable or the viewer may not read it."""

    def mute(self, until: datetime | None) -> None:
        if until is not None and until > (self.mute_until or datetime.now(UTC)):
            self.mute_until = until

    def apply(self, settings: ConversationSettings) -> None:
        self.mute(settings.mute_until)
        self.disappear_after_s = settings.disappear_after_s


async def rows_of(client: Client, user_id: str, contacts: Sequence[Contact]) -> tuple[list[Row], bool]:
    """Returns the most recent conversations, then those that have only settings, and whether any are
    omitted."""
    recent = await client.history.conversations(user_id, page_size=ROWS_MAX)
    configured = await client.settings.conversations(user_id, page_size=PAGE_SIZE_MAX)
    rows: dict[tuple[str, str], Row] = {}

    def row_of(peer_id: str, group_id: str) -> Row:
        return rows.setdefault((peer_id, group_id), Row(peer_id, group_id))

    for conversation in recent.conversations:
        row = row_of(conversation.peer_id, conversation.group_id)
        row.unread_count, row.is_incomplete = conversation.unread_count, conversation.unavailable
        row.active_time = conversation.last_entry.time if conversation.last_entry else None
        row.apply(conversation.settings)
    with_history = list(rows.values())
    for item in configured.conversations:
        row_of(item.peer_id, item.group_id).apply(item.settings)
    for contact in contacts:
        row_of(contact.contact_id, "").mute(contact.mute_until)
    others = [
        row for row in list(rows.values())[len(with_history) :] if row.mute_until or row.disappear_after_s
    ]
    await asyncio.gather(
        *(_read_group(client, row) for row in with_history if row.group_id and not row.is_incomplete)
    )
    for row in others:
        row.is_incomplete = bool(row.group_id)  # not read, because its cell may be down
    has_more = len(others) > ROWS_MAX or any(page.next_page_token for page in (recent, configured))
    return with_history + others[:ROWS_MAX], has_more


async def _read_group(client: Client, row: Row) -> None:
    try:
        row.disappear_after_s = (await client.groups.get(row.group_id)).group.disappear_after_s
    except (NotFound, PermissionDenied):
        row.is_incomplete = True
