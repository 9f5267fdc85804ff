"""The record of a log's imported messages, by which an import can be repeated and continued.

    04 <S> 01 <user> 00 91 <log 8>              the head: the deadline, the time and revision of the last
                                                message, from feature level 8 `unmarked_revision`, and the ID
                                                and revision of each of the first messages
    04 <S> 01 <user> 00 91 <log 8> <ID 12>      the revision of a later message, or the `Mark` of any
                                                message that needs more than its revision
    04 <S> 07 <group> 00 91                     the same for a group
    04 <S> 07 <group> 00 91 <log 8> g           its fields and members as the source last had them

Logs, IDs and values are digests. The rows outlive their messages, so that no import undoes a deletion. They
therefore hold nothing that is derived from a message's text: an import compares that with the entry itself.
"""

from __future__ import annotations

import struct
from collections.abc import Generator, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from xxhash import xxh3_64_digest, xxh3_128_digest

from kvraft.api.limits import IMPORT_REMEMBERED_MS
from kvraft.api.reasons import Reason
from kvraft.machine import features, work
from kvraft.machine.keys import prefix_end
from kvraft.machine.results import Failed
from kvraft.machine.users.core import group_rows, keys, timers
from kvraft.machine.users.core.row_kinds import USER, Kind, Timer
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import entries
from kvraft.machine.users.history.history_rows import EVENT, MESSAGE, Entry, Place, decode_thread
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import Message

TAG = b"\x91"
_HEAD = struct.Struct(">QqQ")
_MARK = struct.Struct(">QQ???")
_GROUP = b"g"
_LOG_BYTES, _ID_BYTES, _REVISION_BYTES = 8, 12, 8
_NAME_BYTES, _VALUE_BYTES = 8, 4
_HEAD_BYTES_MAX = 1_024
_ROWS_AT_ONCE = 200
_SEARCHED_AT_ONCE = 500
_IN_USE = "the conversation has a message that was not imported, or was imported over 90 days ago"


def refusal(cause: str) -> Failed:
    """Returns the result of an import that cannot change its conversation."""
    return Failed(Reason.IMPORT_REFUSED, metadata=(("cause", cause),))


NOT_FINALIZED = refusal(f"its options need feature level {features.COMPARED_IMPORTS} in every cell")
"""The node that has accepted the request has checked only the level of its own cell."""


class Imported(NamedTuple):
    """A `cell_pb2.Effect.ImportedEntry` of a direct conversation, which is cheaper to build and read."""

    revision: int
    sender_id: str
    message_id: str
    encoded: bytes


class Mark(NamedTuple):
    """What the imports have done with one message in one log."""

    revision: int
    edit_revision: int = 0
    """The last import that changed its content. The two sides of a direct conversation have the same one,
    unless one has missed that import."""
    is_blocked: bool = False
    """Whether it was kept out of the log, because its user blocked the sender."""
    is_deleted: bool = False
    """Whether an import, and not a user, has deleted it."""
    has_baseline: bool = True
    """False if it was imported below feature level 8, and its `reactions` have not been recorded since."""
    reactions: bytes = b""
    """The encoded `Baseline` of its reactions, by user ID."""


class Baseline:
    """Named values as the source had them at the last import. By comparing with these, an import tells the
    source's changes from those of users. An empty value is an absent one."""

    def __init__(self, encoded: bytes = b"") -> None:
        step = _NAME_BYTES + _VALUE_BYTES
        items = [encoded[start : start + step] for start in range(0, len(encoded), step)]
        self._digests = {each[:_NAME_BYTES]: each[_NAME_BYTES:] for each in items}

    def has(self, name: str, value: bytes) -> bool:
        """Returns whether a name had this value."""
        return self._digests.get(xxh3_64_digest(name.encode()), b"") == _value_digest(value)

    def update(self, values: Mapping[str, bytes]) -> None:
        """Sets these values, and keeps the others."""
        for name, value in values.items():
            self._digests[xxh3_64_digest(name.encode())] = _value_digest(value)

    def encode(self) -> bytes:
        """Returns the stored form."""
        return b"".join([name + value for name, value in sorted(self._digests.items()) if value])


def encode_baseline(values: Mapping[str, bytes]) -> bytes:
    """Returns the stored form of a `Baseline` with these values."""
    baseline = Baseline()
    baseline.update(values)
    return baseline.encode()


def _value_digest(value: bytes) -> bytes:
    return value and xxh3_64_digest(value)[:_VALUE_BYTES]


class Record:
    """The imports into one log. `last_us` is the original time of the last message, in microseconds."""

    def __init__(self, state: StateReader, log: Place) -> None:
        self._state = state
        # A group that is deleted and created again begins a new record.
        group = None if log.name else group_rows.find(state, keys.owner_of_row(log.owner))
        name = log.name if group is None else group.create_time.ToMilliseconds().to_bytes(8)
        self._key = log.owner + TAG + xxh3_64_digest(name)
        self.row = state.get(self._key)
        _, self.last_us, self.last_revision = _HEAD.unpack_from(self.row) if self.row else (0, 0, 0)

    def unmarked_revision(self) -> int:
        """Returns the revision of the last message that was imported below feature level 8, which recorded
        neither blocks nor reactions."""
        listed = (self.row or b"")[_HEAD.size :]
        return int.from_bytes(listed[:_REVISION_BYTES]) if _is_marking(listed) else int(self.last_revision)

    def revision_of(self, message_id: str) -> int:
        """Returns the revision of an imported message, or 0."""
        if not self.row:
            return 0
        _, is_listed, rest = self.row.partition(digest := _digest(message_id))
        row = rest if is_listed else self._state.get(self._key + digest) or b""
        return int.from_bytes(row[:_REVISION_BYTES])

    def mark_of(self, message_id: str) -> Mark | None:
        """Returns the mark of an imported message."""
        if not (revision := self.revision_of(message_id)):
            return None
        row = self._state.get(self._key + _digest(message_id)) or b""
        if len(row) <= _REVISION_BYTES:
            return Mark(revision, has_baseline=revision > self.unmarked_revision())
        return Mark._make((*_MARK.unpack_from(row), row[_MARK.size :]))

    def put_mark(self, space: UserSpace, message_id: str, mark: Mark) -> None:
        """Writes the mark of an imported message, if it has changed."""
        if mark != self.mark_of(message_id):
            space.write(self._key + _digest(message_id), _MARK.pack(*mark[:-1]) + mark.reactions)

    def group_baseline(self) -> Baseline | None:
        """Returns a group as it was last imported, or None if that was below feature level 8."""
        row = self._state.get(self._key + _GROUP)
        return None if row is None else Baseline(row)

    def put_group_baseline(self, space: UserSpace, encoded: bytes) -> None:
        """Writes `group_baseline`, if it has changed. The record must exist."""
        if (previous := space.get(self._key + _GROUP)) != encoded:
            space.put(self._key + _GROUP, encoded, previous)

    def add(self, space: UserSpace, messages: Sequence[Imported], last_us: int) -> None:
        """Records messages, and postpones the expiry."""
        due_ms = space.clock_ms + IMPORT_REMEMBERED_MS
        listed = (self.row or b"")[_HEAD.size :]
        if space.level >= features.COMPARED_IMPORTS and not _is_marking(listed):
            listed = self.last_revision.to_bytes(_REVISION_BYTES) + listed
        for each in messages:
            # A message that this side alone has lacked can be older than its last one.
            if each.revision > self.last_revision or space.level < features.COMPARED_IMPORTS:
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


def _is_marking(listed: bytes) -> bool:
    """Returns whether the variable part of a head begins with `Record.unmarked_revision`."""
    return len(listed) % (_ID_BYTES + _REVISION_BYTES) == _REVISION_BYTES


def forget_reaction(space: UserSpace, log: Place, revision: int, user_id: str) -> None:
    """Notes that a quota, an erasure or the repair of a restore has removed a reaction. An import would
    otherwise take that for its user's decision."""
    if space.level < features.COMPARED_IMPORTS:
        return
    record = Record(space.state, log)
    if revision > record.last_revision or (entry := entries.find(space.state, log, revision)) is None:
        return
    space.looked_at += entries.work_of(entry)
    message_id = Message.FromString(entry.message).message_id
    if (mark := record.mark_of(message_id)) is not None and mark.revision == revision:
        baseline = Baseline(mark.reactions)
        baseline.update({user_id: b""})
        record.put_mark(space, message_id, mark._replace(reactions=baseline.encode()))


def has_any_record(state: StateReader, log: Place) -> bool:
    """Returns whether a group, or an earlier one with its ID, has a record."""
    return next(state.scan(log.owner + TAG, prefix_end(log.owner + TAG)), None) is not None


def live_refusal(
    state: StateReader, log: Place, last_revision: int, level: int
) -> Generator[int, None, Failed | None]:
    """Returns the refusal of new messages if a log has a live one after `last_revision`, its last import. It
    searches a group's log in steps, before any change. That of a direct conversation may be in another cell,
    and gets only one step."""
    thread = decode_thread(state.get(log.thread()) or b"")
    after = max(last_revision, thread.floor_revision())
    if level < features.COMPARED_IMPORTS and log.name:  # only a group's log has events
        return refusal(_IN_USE) if thread.last_revision > after else None
    while True:
        searched = 0
        for entry in islice(entries.scan(state, log, after, thread.last_revision), _SEARCHED_AT_ONCE):
            if (found := _refusal_for(entry, level)) is not None:
                return found
            searched, after = searched + 1, entry.revision
        if searched < _SEARCHED_AT_ONCE:
            return None
        if log.name:
            return refusal(f"the conversation has {searched} or more deleted messages that were not imported")
        yield work.ENDLESS


def _refusal_for(entry: Entry, level: int) -> Failed | None:
    """Returns why no message can be imported after an entry that the record does not know."""
    if level < features.COMPARED_IMPORTS:
        return None if entry.kind == EVENT else refusal(_IN_USE)
    message = Message.FromString(entry.message)
    if message.HasField("original_time"):  # even if deleted, or the import would bring it back
        return refusal("the conversation was imported over 90 days ago")
    if entry.kind == MESSAGE:
        return refusal(
            f"the conversation has a message that was not imported ({message.message_id!r} from "
            f"{message.sender_id!r}, at revision {entry.revision}); delete each such message for "
            "everyone, and import again"
        )
    return None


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
