"""The record of a log's imported messages, by which an import can be repeated and continued.

    04 <S> 01 <user> 00 91 <log 8>              the head: the deadline, the time and revision of the last
                                                message, and the ID and revision of each of the first ones
    04 <S> 01 <user> 00 91 <log 8> <ID 12>      the revision of a later message
    04 <S> 07 <group> 00 91                     the same for a group

Logs and IDs are digests. The rows outlive their messages, so that no import undoes a deletion.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from itertools import islice
from typing import NamedTuple

from xxhash import xxh3_64_digest, xxh3_128_digest

from kvraft.api.limits import IMPORT_REMEMBERED_MS
from kvraft.api.reasons import Reason
from kvraft.machine.keys import prefix_end
from kvraft.machine.results import Failed
from kvraft.machine.users.core import group_rows, keys, timers
from kvraft.machine.users.core.row_kinds import USER, Kind, Timer
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import entries
from kvraft.machine.users.history.history_rows import EVENT, Place, decode_thread
from kvraft.storage.interfaces import StateReader

TAG = b"\x91"
_HEAD = struct.Struct(">QqQ")
_LOG_BYTES, _ID_BYTES = 8, 12
_HEAD_BYTES_MAX = 1_024
_ROWS_AT_ONCE = 200


def refusal(cause: str) -> Failed:
    """Returns the result of an import that cannot change its conversation."""
    return Failed(Reason.IMPORT_REFUSED, metadata=(("cause", cause),))


IN_USE = refusal("the conversation has a message that was not imported, or was imported over 90 days ago")


class Imported(NamedTuple):
    """A `cell_pb2.Effect.ImportedEntry` of a direct conversation, which is cheaper to build and read."""

    revision: int
    sender_id: str
    message_id: str
    encoded: bytes


class Record:
    """The imports into one log. `last_us` is the original time of the last message, in microseconds."""

    def __init__(self, space: UserSpace, log: Place) -> None:
        self._space = space
        # A group that is deleted and created again begins a new record.
        group = None if log.name else group_rows.find(space.state, keys.owner_of_row(log.owner))
        name = log.name if group is None else group.create_time.ToMilliseconds().to_bytes(8)
        self._key = log.owner + TAG + xxh3_64_digest(name)
        self.row = space.get(self._key)
        _, self.last_us, self.last_revision = _HEAD.unpack_from(self.row) if self.row else (0, 0, 0)

    def revision_of(self, message_id: str) -> int:
        """Returns the revision of an imported message, or 0."""
        if not self.row:
            return 0
        _, is_listed, rest = self.row.partition(digest := _digest(message_id))
        return int.from_bytes(rest[:8] if is_listed else self._space.get(self._key + digest) or b"")

    def has_live_message(self, state: StateReader, log: Place) -> bool:
        """Returns whether a log of this conversation has a message that was not imported."""
        thread = decode_thread(state.get(log.thread()) or b"")
        after = max(self.last_revision, thread.floor_revision())
        if log.name:  # only a group's log has events, and this one may be in another cell
            return thread.last_revision > after
        return any(each.kind != EVENT for each in entries.scan(state, log, after, thread.last_revision))

    def add(self, messages: Sequence[Imported], last_us: int) -> None:
        """Records messages, and postpones the expiry."""
        space, due_ms = self._space, self._space.clock_ms + IMPORT_REMEMBERED_MS
        listed = (self.row or b"")[_HEAD.size :]
        for each in messages:
            self.last_us, self.last_revision = last_us, each.revision
            if len(listed) < _HEAD_BYTES_MAX:
                listed += _digest(each.message_id) + each.revision.to_bytes(8)
            else:
                space.write(self._key + _digest(each.message_id), each.revision.to_bytes(8))
        previous, self.row = self.row, _HEAD.pack(due_ms, self.last_us, self.last_revision) + listed
        if previous:
            timers.delete(space, _deadline(previous), TAG, self._key)
        space.put(self._key, self.row, previous)
        timers.put(space, due_ms, TAG, self._key)


def _digest(message_id: str) -> bytes:
    return xxh3_128_digest(message_id.encode())[:_ID_BYTES]


def _deadline(row: bytes) -> int:
    return int(_HEAD.unpack_from(row)[0])


def _expire(space: UserSpace, row_key: bytes) -> None:
    """Deletes the next rows of a record, and its head last. From now on, all its messages count as live."""
    rows = list(islice(space.state.scan(row_key + b"\0", prefix_end(row_key)), _ROWS_AT_ONCE))
    for row in rows:
        space.delete(*row)
    space.write(row_key, _HEAD.pack(space.clock_ms, 0, 0) if rows else None)
    if rows:
        timers.put(space, space.clock_ms, TAG, row_key)


_TIMER = Timer(TAG, _deadline, _expire, lambda key: len(key) == len(keys.owner_prefix(key)) + 1 + _LOG_BYTES)
for _owner in (USER, keys.RowKind.GROUP_HISTORY):
    Kind(_owner, TAG, "history", [_TIMER]).declare()
