"""The badge count of a leased entry."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice

from kvraft.machine.users.core import keys
from kvraft.machine.users.history import conversation_rows, conversations, history_rows, unread
from kvraft.machine.users.history.conversations import Conversation
from kvraft.machine.users.history.history_rows import Place, Thread
from kvraft.storage.interfaces import StateReader
from kvraft.v1.push_pb2 import PushEntry

CONVERSATIONS_MAX = 2_000
"""Conversations that one entry examines for its badge count, or for missed messages."""
CONVERSATION_WORK = 5


def count(
    state: StateReader, entry: PushEntry, is_readable: Callable[[str], bool], muted_at_ms: int | None
) -> Iterator[int]:
    """Sets the badge count from the rows of the owners that are readable. It omits the conversations that are
    muted at `muted_at_ms`, if given. Yields the work of each step."""
    user_id = entry.user_id

    def is_omitted(place: Place) -> bool:
        ids = conversation_rows.ids_of(place.name)
        return muted_at_ms is not None and conversation_rows.is_muted(state, user_id, *ids, muted_at_ms)

    entry.unread_count, uncounted = unread.find(state, keys.user_key(user_id))
    if muted_at_ms is not None:
        for place, stored in islice(_stored_counts(state, user_id, entry.unread_count), CONVERSATIONS_MAX):
            if stored and is_omitted(place):
                entry.unread_count -= stored
            yield CONVERSATION_WORK if stored else 1
    found = conversations.without_stored_counts(state, user_id, history_rows.GROUP, uncounted)
    views = list(islice(found, CONVERSATIONS_MAX))
    entry.approximate = len(views) == CONVERSATIONS_MAX
    yield len(views)
    for place, view in views:
        if view.last_number <= view.seen_number:
            continue
        if not is_omitted(place):
            has_log = is_readable(conversation_rows.ids_of(place.name)[1] or user_id)
            entry.approximate |= not has_log
            entry.unread_count += unread_in(state, place, view, is_readable=has_log)
        yield CONVERSATION_WORK


def unread_in(state: StateReader, place: Place, view: Thread, *, is_readable: bool) -> int:
    """Returns the unread count of a conversation. It can be too high unless the log `is_readable`."""
    if not is_readable:
        return Conversation(state, place, view, place.log(), Thread()).unread_count()
    conversation = conversations.find(state, place)
    return 0 if conversation is None else conversation.unread_count()


def _stored_counts(state: StateReader, user_id: str, total: int) -> Iterator[tuple[Place, int]]:
    """Yields the most recently active conversations, until their stored counts add up to `total`."""
    position = b""
    while total > 0 and (batch := list(islice(conversations.by_activity(state, user_id, position), 8))):
        position = batch[-1][0]
        for _, place in batch:
            stored = history_rows.decode_thread(state.get(place.thread()) or b"").unread
            total -= stored
            yield place, stored
