"""Each user's journal of changed conversations, which HistoryService.Synchronize reads.

    04 <S> 01 <user> 00 j               the head: a `Header` and the newest records
    04 <S> 01 <user> 00 j <number>      a segment: the records of an earlier head

A record is `00 <kind> <entry> : <name> 00 <revision>`, with hexadecimal numbers. It says that something
changed, and never what it became. Records are in revision order, and a head has one for each subject.

New entries need no record, because the conversation list is already ordered by their arrival.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from kvraft.api import binary
from kvraft.api.limits import CURSOR_AGE_MS_MAX
from kvraft.machine import features
from kvraft.machine.users.core import channel_rows, effects, exports, group_rows, keys, timers
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.row_kinds import USER, Kind, Timer
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import history_rows, recent
from kvraft.storage.interfaces import StateReader

TAG = TIMER = b"j"

SUMMARY, MARKERS, RESET = b"S:", b"M:", b"R:"
"""What changed: the fields that every change has, a group's read markers, or any number of entries."""
ENTRY = b"E"
REACTIONS = b"X:"
"""What the user sees of reactions: all of a group that they have joined again, or, in every group, those of
a peer whom they have blocked or unblocked there."""

SEGMENT_BYTES, SEGMENTS_MAX = 512, 256
LATE_MS = 5_000
"""An entry from another shard has a record if it took longer. A reader finds the others by their time."""

_HEADER = struct.Struct(">5Q")
_HEADER_BYTES = _HEADER.size


class Header(NamedTuple):
    """The state of a journal."""

    due_ms: int
    """The deadline of its timer."""
    floor_revision: int = 0
    """That of the newest deleted record."""
    first: int = 0
    end: int = 0
    """The numbers of its segments are `range(first, end)`."""
    aged: int = 0
    """The segments below this number existed when the timer last fired."""


class Record(NamedTuple):
    """A change of the conversation `name` (`conversation_rows.name_of`)."""

    revision: int
    name: bytes
    kind: bytes
    entry_revision: int
    """Of an `ENTRY` record: the entry that was edited, deleted or inserted."""


def key(user_id: str) -> bytes:
    """Returns the key of the head."""
    return keys.user_key(user_id) + TAG


def segment_key(head_key: bytes, number: int) -> bytes:
    """Returns the key of a segment."""
    return head_key + number.to_bytes(8)


def decode_head(row: bytes) -> tuple[Header, bytes]:
    """Returns the header and the encoded records. Raises struct.error."""
    return Header(*_HEADER.unpack_from(row)), row[_HEADER_BYTES:]


def decode_records(encoded: bytes) -> Iterator[Record]:
    """Yields records, newest first. Raises ValueError."""
    fields = encoded.split(b"\0")
    for subject, revision in zip(fields[-2::-2], fields[:0:-2], strict=True):
        kind, name = subject.split(b":", 1)
        if kind.startswith(ENTRY):
            yield Record(int(revision, 16), name, ENTRY, int(kind[1:], 16))
        else:
            yield Record(int(revision, 16), name, kind + b":", 0)


def floor_revision(state: StateReader, user_id: str) -> int:
    """Returns the revision after which no record of the last `CURSOR_AGE_MS_MAX` is missing."""
    row = state.get(key(user_id))
    return 0 if row is None else decode_head(row)[0].floor_revision


def after(state: StateReader, user_id: str, revision: int) -> Iterator[Record]:
    """Yields a user's records after a revision, newest first."""
    head_key = key(user_id)
    if (row := state.get(head_key)) is None:
        return
    header, encoded = decode_head(row)
    for number in range(header.end, header.first - 1, -1):
        if number < header.end:
            encoded = state.get(segment_key(head_key, number)) or b""
        for record in decode_records(encoded):
            if record.revision <= revision:
                return
            yield record


def has_reset(state: StateReader, user_id: str, name: bytes, revision: int) -> bool:
    """Returns whether a conversation has a `RESET` record after a revision."""
    subject, (start, end) = b"\0" + RESET + name + b"\0", keys.of_user_range(user_id, TAG)
    for _, row in state.scan(start, end):
        _, found, rest = row.rpartition(subject)
        if found and int(rest.partition(b"\0")[0], 16) > revision:
            return True
    return False


def add(space: UserSpace, owner: bytes, name: bytes, kind: bytes) -> None:
    """Records a change. `owner` is the key of a user who exists."""
    add_delivered(space, owner, name, kind)
    notify(space, keys.owner_of_row(owner))


def notify(space: UserSpace, user_id: str) -> None:
    """Reports a change that no delivery may show to a user's watching devices (`DeliveryHub.watch`)."""
    space.touched.receipts.append(((user_id, ""), b""))


def add_delivered(space: UserSpace, owner: bytes, name: bytes, kind: bytes) -> None:
    """Like `add`, for a change that connected devices receive as an event."""
    if space.level < features.SYNCHRONIZATION:
        return
    head_key, subject = binary.joined(owner, TAG), binary.joined(b"\0", kind, name, b"\0")
    row = previous = space.get(head_key)
    later = b""
    if row is None:
        row = _set_timer(space, head_key, Header(0))
    elif (start := row.find(subject, _HEADER_BYTES)) >= 0:
        # The subject's earlier record is cut out, so that frequent changes of one conversation take no more
        # room.
        end = row.find(b"\0", start + len(subject))
        row, later = row[:start], b"" if end < 0 else row[end:]
    elif len(row) >= SEGMENT_BYTES:
        row = _HEADER.pack(*_seal(space, head_key, *decode_head(row)))
    space.put(head_key, binary.named(binary.joined(row, later), subject, f"{space.revision:x}"), previous)


def add_entry(space: UserSpace, owner: bytes, name: bytes, entry_revision: int) -> None:
    """Records that an entry was edited, deleted or inserted."""
    add(space, owner, name, b"%b%x:" % (ENTRY, entry_revision))


def is_late(space: UserSpace, effect: Effect) -> bool:
    """Returns whether the entry that an effect appends needs a record. Readers find a timely one by its
    accept time."""
    return space.clock_ms - effect.clock_ms > LATE_MS


def add_for_members(space: UserSpace, group_id: str) -> Iterable[int]:
    """Records a change of a group for each of its members. Returns steps, which the caller must run."""
    if space.level < features.SYNCHRONIZATION:
        return ()
    effect = Effect(space, "group_changed", group_id)
    if channel_rows.is_channel(space.state, group_id):
        channel_rows.add_broadcast(space, group_id, effect)
        return ()
    return effects.Route(space, group_id, group_rows.member_ids(space.state, group_id)).send(effect)


@effects.handler("group_changed")
def _group_changed(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Records a group's change in the journals of those users who are still members."""
    name = b"g" + effect.body.encode()
    space.looked_at += 2 * len(user_ids)
    for user_id in user_ids:
        if space.get(keys.user_group_key(user_id, effect.body)) is not None:
            add(space, keys.user_key(user_id), name, SUMMARY)
            recent.forget(space, user_id, effect.body)
        yield 0


def _set_timer(space: UserSpace, head_key: bytes, header: Header) -> bytes:
    """Sets the journal's timer one cursor lifetime ahead. Returns the encoded header."""
    due_ms = space.clock_ms + CURSOR_AGE_MS_MAX
    timers.put(space, due_ms, TIMER, head_key)
    return _HEADER.pack(*header._replace(due_ms=due_ms))


def _seal(space: UserSpace, head_key: bytes, header: Header, encoded: bytes) -> Header:
    """Stores the head's records as a segment, and deletes the oldest beyond `SEGMENTS_MAX`. Returns the new
    header."""
    space.put(segment_key(head_key, header.end), encoded, None)
    return _trim(space, head_key, header._replace(end=header.end + 1), header.end + 1 - SEGMENTS_MAX)


def _trim(space: UserSpace, head_key: bytes, header: Header, first: int) -> Header:
    """Deletes the segments below a number. It raises the floor, by which a reader knows that records are
    missing."""
    for number in range(header.first, first):
        encoded = space.get(segment_key(head_key, number))
        assert encoded is not None, f"segment {number} of journal {head_key.hex()} is missing"
        space.delete(segment_key(head_key, number), encoded)
        header = header._replace(first=number + 1, floor_revision=next(decode_records(encoded)).revision)
    return header


def _expire(space: UserSpace, head_key: bytes) -> None:
    """Deletes the records that existed a whole period ago, and the journal with its last one."""
    previous = space.get(head_key) or b""
    header, encoded = decode_head(previous)
    header = _trim(space, head_key, header, header.aged)
    if encoded:
        header = _seal(space, head_key, header, encoded)
    if header.first == header.end:
        space.delete(head_key, previous)
    else:
        space.put(head_key, _set_timer(space, head_key, header._replace(aged=header.end)), previous)


def _export(subject: exports.Subject) -> exports.Items:
    """Yields the latest revision of each conversation."""
    latest = {each.name: each.revision for each in sorted(after(subject.state, subject.user_id, 0))}
    for name, revision in latest.items():
        yield "changed_conversation", history_rows.exported_id(name) | {"revision": str(revision)}


_TIMER = Timer(
    TIMER, lambda row: decode_head(row)[0].due_ms, _expire, lambda key: key == keys.owner_prefix(key) + TAG
)
Kind(USER, TAG, "history", [_TIMER], export=_export).declare()
