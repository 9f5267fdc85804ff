"""The conversations of a snapshot, which Synchronize returns to a device that has to reload."""

from __future__ import annotations

from collections.abc import Iterator
from heapq import merge
from itertools import groupby

from kvraft.machine.users.core import keys
from kvraft.machine.users.history import conversation_rows, conversations, history_rows
from kvraft.machine.users.history.history_rows import Place
from kvraft.storage.interfaces import StateReader

_ACTIVE, _OTHER = b"a", b"o"
"""The first byte of a position."""


def names(state: StateReader, user_id: str, after: bytes) -> Iterator[tuple[bytes, bytes | None]]:
    """Yields positions and names: first of the user's views, most recently active first, and then of their
    other groups and settings. A position without a name only lets a page end there."""
    if not after.startswith(_OTHER):
        for position, place in conversations.by_activity(state, user_id, after[1:]):
            yield _ACTIVE + position, place.name
        after = _OTHER
    last = after[1:]
    with_settings = (name for name, _ in conversation_rows.scan(state, user_id, last))
    for name, _ in groupby(merge(joined(state, user_id, last + b"\0"), with_settings)):
        has_view = state.get(Place(keys.user_key(user_id), name).thread()) is not None
        yield _OTHER + name, None if has_view else name


def group_names(state: StateReader, user_id: str) -> set[bytes]:
    """Returns the names of the groups in a snapshot."""
    start, _ = keys.of_user_range(user_id, history_rows.THREAD)
    views = state.scan(start + history_rows.GROUP, start + history_rows.DIRECT)
    return {*joined(state, user_id), *(row_key[len(start) :] for row_key, _ in views)}


def joined(state: StateReader, user_id: str, first: bytes = b"") -> Iterator[bytes]:
    """Yields the names of a user's groups, from `first` on. A membership's key is the user's and the name."""
    owner, (start, end) = keys.user_key(user_id), keys.of_user_range(user_id, history_rows.GROUP)
    for row_key, _ in state.scan(min(max(start, owner + first), end), end):
        yield row_key[len(owner) :]
