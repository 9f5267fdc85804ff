"""Writes a shard's rows as they arrive or leave, together with the cell's indexes of them."""

from __future__ import annotations

from kvraft.machine import shards
from kvraft.machine.users.core import keys, row_kinds, timers
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import due_index

_KIND_AT = 3


def write(space: UserSpace, row_key: bytes, row: bytes | None, previous: bytes | None) -> None:
    """Replaces `previous` with `row`. None stands for no row."""
    if row == previous:
        return
    if row_key.startswith(shards.DUE):
        (due_index.delete if row is None else due_index.put)(space, *keys.queue_of_due_row(row_key))
        return
    for index_key in () if previous is None else row_kinds.index_keys(row_key, previous):
        space.write(index_key, None)
    if row is not None:
        space.put(row_key, row, previous)
        for index_key in row_kinds.index_keys(row_key, row):
            space.put(index_key, keys.NO_ROW, None)
    elif previous is not None:
        space.delete(row_key, previous)
    if row_key.startswith(shards.OWNERS) and (index := keys.SESSION_INDEXES.get(row_key[_KIND_AT])):
        _index_lease(space, index, keys.session_of_lease_row(row_key)[0], keys.slot_of_row(row_key))
    if (kind := row_kinds.of_row(row_key)) is not None and kind.on_move:
        kind.on_move(space, row_key, row, previous)


def is_due(row_key: bytes, row: bytes, clock_ms: int) -> bool:
    """Returns whether a deadline of a row, or of the queue that it lists, has passed at this time."""
    if row_key.startswith(shards.DUE):
        return keys.queue_of_due_row(row_key)[0] <= clock_ms
    index_keys = row_kinds.index_keys(row_key, row)
    return any(timers.parts(each)[0] <= clock_ms for each in index_keys if each.startswith(timers.ALL[0]))


def _index_lease(space: UserSpace, index: keys.SessionIndex, lease_id: int, slot: int) -> None:
    """Keeps a lease's row for a slot exactly while it has sessions there."""
    index_key = index.slot_key(lease_id, slot)
    has_sessions = next(space.state.scan(*index.session_range(slot, lease_id)), None) is not None
    if has_sessions and space.get(index_key) is None:
        space.put(index_key, keys.NO_ROW, None)
    elif not has_sessions and space.get(index_key) is not None:
        space.delete(index_key, keys.NO_ROW)
