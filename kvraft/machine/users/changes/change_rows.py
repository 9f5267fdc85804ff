"""The rows of the change feed. A disk format: every node must write the same bytes.

A subscription has one *partition* in each shard. F is the shard's first slot, and ID the subscription's.

    04 <F> 10 <ID>                      the partition's `Head`, followed by
                    e <seq>                 an `Entry`
                    i <revision> <seq>      the entries that `is_indexed`, by the revision of their message
                    r <revision> <seq>      the same for reactions, of which a message can have any number
                    x <revision> <digest>   an `Erasure` that has yet to reach some entries: of a user, or of
                                            the reactions to a deleted message
    18 <ID> <leased 1> <F>              for a partition with unacknowledged events, the oldest one's time
    19 <ID>                             the cell's `Totals`

The spaces 18 and 19 and the timers follow from the other rows, and are rebuilt when a shard moves. The
time is not part of the key in 18, because every lease would then leave tombstones for the next one to skip.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import NamedTuple

from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys, placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.v1.message_pb2 import CHANGE_KIND_GAP, CHANGE_KIND_REACTION

HEAD_TIMER, EXPIRY_TIMER = b"c", b"C"
ENTRY, BY_MESSAGE, REACTIONS, ERASURE = b"e", b"i", b"r", b"x"
HEAD_KEY_BYTES = 12

HAS_HISTORY, BLOCKED, HAS_CONTENT, CONTENT_REMOVED, REDACTED = 1, 2, 4, 8, 16
"""Flags of an entry."""

_PENDING, _TOTALS = b"\x18", b"\x19"
PENDING = (_PENDING, prefix_end(_PENDING))
TOTALS = (_TOTALS, prefix_end(_TOTALS))
_PREFIXES = [
    keys.OWNED[0] + placement.first_slot(shard) + bytes((keys.RowKind.CHANGES,))
    for shard in placement.ALL_SHARDS
]
_SLOTS_PER_SHARD = len(placement.slots_of(range(1)))
_U64 = struct.Struct(">Q")
_HEAD = struct.Struct("<12Q")
_ENTRY = struct.Struct("<5Q2B")
_ENTRY_BYTES = _ENTRY.size
_TOTALS_ROW = struct.Struct("<4Q")
_ERASURE, _TIMED_ERASURE = struct.Struct("<2Q"), struct.Struct("<3Q")


@dataclass
class Head:
    """The state of a partition. The entries between `acknowledged` and `first` were dropped: a gap."""

    first: int
    """The sequence number of the oldest stored entry."""
    last: int
    acknowledged: int
    size_bytes: int
    oldest_ms: int
    """The time of the oldest unacknowledged event, even if it was dropped."""
    gap_ms: int
    """The time of the last dropped event."""
    due_ms: int
    """The deadline of its timer, which may fire early but never late."""
    lease_revision: int
    leased_through: int
    hidden_until_ms: int
    """When its lease or retry delay ends; 0 if it can be leased."""
    attempts: int
    erasures: int
    """The number of its `Erasure` rows."""

    def encode(self) -> bytes:
        """Returns the row."""
        return _HEAD.pack(
            self.first,
            self.last,
            self.acknowledged,
            self.size_bytes,
            self.oldest_ms,
            self.gap_ms,
            self.due_ms,
            self.lease_revision,
            self.leased_through,
            self.hidden_until_ms,
            self.attempts,
            self.erasures,
        )

    def count(self) -> int:
        """Returns the number of stored entries."""
        return self.last - self.first + 1

    def lost(self) -> int:
        """Returns the number of events in the gap."""
        return self.first - 1 - self.acknowledged


def decode_head(row: bytes | None) -> Head:
    """Decodes a row. None stands for a new partition. Raises struct.error."""
    if row is None:
        return Head(1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0)
    first, last, acked, size, oldest, gap_ms, due, lease, through, hidden, tries, erasures = _HEAD.unpack(row)
    return Head(first, last, acked, size, oldest, gap_ms, due, lease, through, hidden, tries, erasures)


@dataclass
class Entry:
    """A stored event."""

    append_revision: int
    """It never decreases within a partition, so entries can be found by binary search."""
    revision: int
    message_revision: int
    """The revision of the message that is sent, edited or deleted."""
    time_ms: int
    expire_ms: int
    """When its content must be removed; 0: not while the entry can exist."""
    kind: int
    flags: int
    body: bytes
    """An encoded `Message`, the ID of an erased user, or the size of a gap."""

    def encode(self) -> bytes:
        """Returns the row."""
        header = _ENTRY.pack(
            self.append_revision,
            self.revision,
            self.message_revision,
            self.time_ms,
            self.expire_ms,
            self.kind,
            self.flags,
        )
        return header + self.body

    def is_indexed(self) -> bool:
        """Returns whether it has content that a search by `append_revision` would not find."""
        return bool(self.flags & HAS_CONTENT) and self.append_revision != self.message_revision


def decode_entry(row: bytes) -> Entry:
    """Decodes a row. Raises struct.error."""
    appended, revision, of_message, time_ms, expire_ms, kind, flags = _ENTRY.unpack_from(row)
    return Entry(appended, revision, of_message, time_ms, expire_ms, kind, flags, row[_ENTRY_BYTES:])


def gap(time_ms: int, events: int) -> Entry:
    """Returns an entry that reports lost events."""
    return Entry(0, 0, 0, time_ms, 0, CHANGE_KIND_GAP, 0, events.to_bytes(8))


class Erasure(NamedTuple):
    """The entries from `first` through `last` may still name the user, or have a reaction's value."""

    first: int
    last: int
    time_ms: int = 0
    """When the user's cell began or ended the erasure. It is stored from level 9."""

    def encode(self) -> bytes:
        """Returns the row."""
        return _TIMED_ERASURE.pack(*self) if self.time_ms else _ERASURE.pack(self.first, self.last)


def decode_erasure(row_key: bytes, row: bytes) -> tuple[bytes, Erasure]:
    """Returns the digest of the user's ID, and the range. Raises struct.error."""
    layout = _ERASURE if len(row) == _ERASURE.size else _TIMED_ERASURE
    return row_key[HEAD_KEY_BYTES + len(ERASURE) + _U64.size :], Erasure(*layout.unpack(row))


@dataclass
class Totals:
    """The sums over a subscription's partitions in one cell."""

    partitions: int
    events: int
    size_bytes: int
    dropped: int
    """Events that this cell has ever dropped."""


def decode_totals(row: bytes | None) -> Totals:
    """Decodes a row, or returns zeros. Raises struct.error."""
    partitions, events, size_bytes, dropped = (0, 0, 0, 0) if row is None else _TOTALS_ROW.unpack(row)
    return Totals(partitions, events, size_bytes, dropped)


def store_totals(space: UserSpace, row_key: bytes, totals: Totals, previous: bytes | None) -> None:
    """Writes a row of totals, or deletes it if all are 0."""
    if totals.partitions or totals.dropped:
        row = _TOTALS_ROW.pack(totals.partitions, totals.events, totals.size_bytes, totals.dropped)
        if row != previous:
            space.put(row_key, row, previous)
    elif previous is not None:
        space.delete(row_key, previous)


def head_key(subscription_id: int, shard: int) -> bytes:
    """Returns the key of a partition's head, which is the prefix of all its rows."""
    return _PREFIXES[shard] + _U64.pack(subscription_id)


def all_head_keys(subscription_id: int) -> list[bytes]:
    """Returns the keys that the heads of a subscription may have."""
    return [head_key(subscription_id, shard) for shard in placement.ALL_SHARDS]


def subscription_of(row_key: bytes) -> int:
    """Returns the subscription ID in the key of any row of a partition."""
    return int.from_bytes(row_key[4:HEAD_KEY_BYTES])


def partition_of(row_key: bytes) -> int:
    """Returns the shard in the key of any row of a partition."""
    return (row_key[1] << 8 | row_key[2]) // _SLOTS_PER_SHARD


def entry_key(head: bytes, seq: int) -> bytes:
    return head + ENTRY + _U64.pack(seq)


def entry_range(head: bytes, first: int, last: int) -> tuple[bytes, bytes]:
    """Returns the range of the entries from `first` through `last`."""
    return entry_key(head, first), entry_key(head, max(first, last + 1))


def by_message_prefix(head: bytes, message_revision: int, kind: int = 0) -> bytes:
    return head + (REACTIONS if kind == CHANGE_KIND_REACTION else BY_MESSAGE) + _U64.pack(message_revision)


def erasure_key(head: bytes, revision: int, user: bytes) -> bytes:
    return head + ERASURE + _U64.pack(revision) + user


def erasure_range(head: bytes) -> tuple[bytes, bytes]:
    return head + ERASURE, prefix_end(head + ERASURE)


def totals_key(subscription_id: int) -> bytes:
    return _TOTALS + _U64.pack(subscription_id)


def totals_key_of(row_key: bytes) -> bytes:
    """Returns the `totals_key` for any row of a partition."""
    return _TOTALS + row_key[4:HEAD_KEY_BYTES]


def pending_key(head_row_key: bytes, head: Head) -> bytes | None:
    """Returns the index key of a partition, or None if all its events are acknowledged."""
    if head.last == head.acknowledged:
        return None
    state = b"\x01" if head.hidden_until_ms else b"\x00"
    return _PENDING + head_row_key[4:] + state + head_row_key[1:3]


def pending_row(oldest_ms: int) -> bytes:
    """Returns the value of a `pending_key`. Values sort by time."""
    return _U64.pack(oldest_ms)


def pending_range(subscription_id: int, *, is_leased: bool) -> tuple[bytes, bytes]:
    """Returns the index range of the partitions that are leased or delayed, or of those that are ready."""
    prefix = _PENDING + _U64.pack(subscription_id) + bytes((is_leased,))
    return prefix, prefix_end(prefix)


def head_of_pending(row_key: bytes) -> bytes:
    """Returns the `head_key` for a `pending_key`."""
    return _PREFIXES[(row_key[10] << 8 | row_key[11]) // _SLOTS_PER_SHARD] + row_key[1:9]


def count_moved(space: UserSpace, row_key: bytes, row: bytes | None, previous: bytes | None) -> None:
    """Updates the cell's index and totals for a row of a partition that arrives or leaves with its shard."""
    if len(row_key) != HEAD_KEY_BYTES:
        return
    key = totals_key_of(row_key)
    stored = space.get(key)
    totals, new, old = decode_totals(stored), decode_head(row), decode_head(previous)
    if (pending := pending_key(row_key, old)) is not None:
        space.delete(pending, pending_row(old.oldest_ms))
    if (pending := pending_key(row_key, new)) is not None:
        space.put(pending, pending_row(new.oldest_ms), None)
    totals.partitions += (row is not None) - (previous is not None)
    totals.events += new.count() - old.count()
    totals.size_bytes += new.size_bytes - old.size_bytes
    store_totals(space, key, totals, stored)
