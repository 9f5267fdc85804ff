"""Compares the space that an import needs in a log with what its limits leave, before anything is written."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from kvraft.machine.results import Failed
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import import_rows, reaction_rows, reaction_writes, retention_limits, sizes
from kvraft.machine.users.history.history_rows import BLOCK_BYTES, VERSION
from kvraft.machine.users.history.import_rows import Mark
from kvraft.machine.users.messages import import_updates, imported_copies
from kvraft.machine.users.messages.import_updates import Edit, Item
from kvraft.machine.users.messages.imported_copies import Side
from kvraft.v1.message_pb2 import ImportHistoryResponse, Message

Limit = ImportHistoryResponse.Limit
_REPLY_BYTES, _FORWARD_BYTES = 12, 128
"""At most what `reply_to_revision` and the URI of a forwarded file add to a message."""
HISTORY_QUOTAS = (Limit.KIND_USER_BYTES, Limit.KIND_GROUP_BYTES)
"""The limits that evict only if the operator has chosen that."""
_NAMES = {
    Limit.KIND_MESSAGES: "`max_messages`",
    Limit.KIND_USER_BYTES: "the history quota",
    Limit.KIND_GROUP_BYTES: "the history quota",
    Limit.KIND_REACTION_BYTES: "the quota for reactions",
}


class Growth(NamedTuple):
    """The bytes that edits and reactions add to a log. What they free is not subtracted."""

    edit_bytes: int
    reaction_bytes: int


def size_of(item: Item) -> int:
    """Returns at most the size of a new message, as it will be encoded."""
    reply_bytes = _REPLY_BYTES if item.reply_to_message_id else 0
    forward_bytes = _FORWARD_BYTES if imported_copies.has_stored_file(item.message) else 0
    return item.message.ByteSize() + reply_bytes + forward_bytes


def growth_of(side: Side, edits: Sequence[Edit], reacted: Sequence[Item], *, is_update: bool) -> Growth:
    """Returns the growth of a log of this cell."""
    edit_bytes = reaction_bytes = 0
    given = [each.message for each in edits]
    for message, copy in zip(given, side.copies(given), strict=True):
        if copy.message:
            edit_bytes += max(0, message.ByteSize() - _freed_by_edit(side, copy.message))
    for item in reacted:
        mark = side.record.mark_of(item.message.message_id) or Mark(0)
        if is_update:
            values = import_updates.reaction_changes(side.state, side.log, mark, item)
        else:
            values = import_updates.given_reactions(item)
        for user_id, value in values.items():
            old = reaction_rows.value_of(side.state, side.log, mark.revision, user_id)
            reaction_bytes += max(
                0, reaction_rows.size_of(user_id, value) - reaction_rows.size_of(user_id, old)
            )
        if values and not reaction_rows.size_of_message(side.state, side.log, mark.revision):
            reaction_bytes += reaction_rows.SUMMARY_BYTES
    return Growth(edit_bytes, reaction_bytes)


def _freed_by_edit(side: Side, stored: Message) -> int:
    """Returns the bytes that an edit frees. A group may keep the earlier version, in a row of its own."""
    return stored.ByteSize() if side.log.name else -len(side.log.key(VERSION, 0))


def limits_of(space: UserSpace, side: Side, message_sizes: Sequence[int], growth: Growth) -> list[Limit]:
    """Returns the limits of a log toward which new messages of these sizes and a growth count."""
    state, log, thread = side.state, side.log, side.thread
    _, messages_max = retention_limits.of_log(space, state, log)
    messages = thread.last_number - thread.floor_number + thread.unnumbered - thread.vanished
    found = []
    if messages_max != retention_limits.NO_COUNT:
        found.append((Limit.KIND_MESSAGES, messages_max - messages, len(message_sizes)))
    needed = sum(message_sizes) + sizes.ENTRY_BYTES * len(message_sizes) + sum(growth)
    if message_sizes and not thread.last_number:
        needed += sizes.THREAD_BYTES
    if (quota := sizes.quota_of(state, space.level, log)) and log.name:
        # This is the lower of the two limits in `sizes.kind_to_evict`, so the conversation's kind, which the
        # import can change, does not matter.
        blocks = (quota - quota // sizes.STRANGERS_DIVISOR) // BLOCK_BYTES - sum(
            sizes.usage(state, log.owner)
        )
        found.append((Limit.KIND_USER_BYTES, blocks * BLOCK_BYTES, needed))
    elif quota:
        found.append((Limit.KIND_GROUP_BYTES, quota - quota % BLOCK_BYTES - thread.size_bytes, needed))
        free = quota // reaction_writes.GROUP_DIVISOR - reaction_rows.size_of_log(state, log)
        found.append((Limit.KIND_REACTION_BYTES, free, growth.reaction_bytes))
    return [Limit(kind=kind, free=max(0, free), needed=needed) for kind, free, needed in found if needed]


def refusal(side: Side, limits: Iterable[Limit]) -> Failed | None:
    """Returns the refusal for the first of a log's limits that is exceeded."""
    for each in limits:
        if each.needed > each.free:
            owner = f"{'user' if side.log.name else 'group'} {keys.owner_of_row(side.log.owner)!r}"
            return import_rows.refusal(
                f"{_NAMES[each.kind]} of {owner} is too low; raise it, and import again"
            )
    return None
