"""Writes a shard's rows as they arrive or leave, together with the cell's indexes of them."""

from __future__ import annotations

from kvraft.internal.v1 import row_pb2
from kvraft.internal.v1.media_row_pb2 import MediaRow
from kvraft.machine import shards
from kvraft.machine.cells import retried_sends
from kvraft.machine.users.changes import change_rows
from kvraft.machine.users.core import cleared_rows, conversation_rows, journal, keys, outbox, timers
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import departures
from kvraft.machine.users.history import history_rows
from kvraft.machine.users.media import media, media_rows
from kvraft.machine.users.push import old_tokens
from kvraft.machine.users.queues import due_index, push_feed

_KIND_AT = 3


def write(space: UserSpace, row_key: bytes, row: bytes | None, previous: bytes | None) -> None:
    """Replaces `previous` with `row`. None stands for no row."""
    if row == previous:
        return
    if row_key.startswith(shards.DUE):
        (due_index.delete if row is None else due_index.put)(space, *keys.queue_of_due_row(row_key))
        return
    for index_key, value in () if previous is None else _index_rows(row_key, previous):
        space.delete(index_key, value)
    if row is not None:
        space.put(row_key, row, previous)
        for index_key, value in _index_rows(row_key, row):
            space.put(index_key, value, None)
        old_tokens.note_arrival(space, row_key, row)
    elif previous is not None:
        space.delete(row_key, previous)
    if row_key.startswith(shards.OWNERS) and (index := keys.SESSION_INDEXES.get(row_key[_KIND_AT])):
        _index_lease(space, index, keys.session_of_lease_row(row_key)[0], keys.slot_of_row(row_key))
    if row_key.startswith(shards.OWNERS) and row_key[_KIND_AT] == keys.RowKind.CHANGES:
        change_rows.count_moved(space, row_key, row, previous)
    if row_key.startswith(shards.OWNERS) and media_rows.is_file(row_key):
        for sign, each in ((-1, previous), (1, row)):
            if each is not None:
                media.add_usage(space, media_rows.TOTAL, sign, sign * MediaRow.FromString(each).size_bytes)


def _index_rows(row_key: bytes, row: bytes) -> list[tuple[bytes, bytes]]:
    """Returns the index rows that belong to this row alone."""
    if not row_key.startswith(shards.OWNERS):
        return []
    kind = row_key[_KIND_AT]
    if kind == keys.RowKind.CHANGES:
        return [(each, keys.NO_ROW) for each in change_rows.index_keys(row_key, row)]
    if kind == keys.RowKind.OUTBOX:
        index_key = outbox.index_key_of(row_key, row)
        return [] if index_key is None else [(index_key, keys.NO_ROW)]
    if retried_sends.is_row(row_key):
        return [(timers.key(retried_sends.deadline(row), retried_sends.TIMER, row_key), keys.NO_ROW)]
    media_keys = [timer] if (timer := media_rows.timer_of(row_key, row)) else []
    if media_rows.is_file(row_key):
        media_keys.append(media_rows.OBJECTS + MediaRow.FromString(row).object_name)
    if media_keys:
        return [(each, keys.NO_ROW) for each in media_keys]
    if kind not in (keys.RowKind.USER, keys.RowKind.GROUP_HISTORY):
        return []
    rest = row_key[len(keys.owner_prefix(row_key)) :]
    if rest.startswith(history_rows.THREAD):
        return [(each, keys.NO_ROW) for each in history_rows.timers_of(row_key, row)]
    for tag, deadline in ((departures.TAG, departures.deadline), (cleared_rows.TAG, cleared_rows.deadline)):
        if rest.startswith(tag):
            return [(timers.key(deadline(row), tag, row_key), keys.NO_ROW)]
    if rest == journal.TAG:
        return [(timers.key(journal.deadline(row), journal.TIMER, row_key), keys.NO_ROW)]
    if rest.startswith(conversation_rows.TAG) and rest[1:]:
        due_ms = conversation_rows.decode(row).due_ms
        return [(timers.key(due_ms, conversation_rows.TIMER, row_key), keys.NO_ROW)] if due_ms else []
    if rest.startswith(push_feed.TAG):
        push = row_pb2.PushRow.FromString(row)
        if push.ready_ms:
            return [
                (
                    push_feed.ready_key(push.ready_ms, keys.owner_of_row(row_key), rest[1:].decode()),
                    keys.NO_ROW,
                )
            ]
        if push.return_ms:
            return [(timers.key(push.return_ms, push_feed.TIMER, row_key), keys.NO_ROW)]
    return []


def _index_lease(space: UserSpace, index: keys.SessionIndex, lease_id: int, slot: int) -> None:
    index_key = index.slot_key(lease_id, slot)
    has_sessions = next(space.state.scan(*index.session_range(slot, lease_id)), None) is not None
    if has_sessions and space.get(index_key) is None:
        space.put(index_key, keys.NO_ROW, None)
    elif not has_sessions and space.get(index_key) is not None:
        space.delete(index_key, keys.NO_ROW)
