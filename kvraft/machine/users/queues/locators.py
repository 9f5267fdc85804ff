"""Indexes that find the entry of a message in a queue without reading the others.

    <queue> r <revision> <seq>                          a late entry
    <queue> w <origin> <revision> <due> <revision>      a scheduled entry

A queued entry's `locator` is the revision at which it joined the queue, so locators never decrease along a
queue and allow a binary search. That is usually the revision of its message. The others are *late*: scheduled
and redriven messages, and those from other cells. A scheduled entry's `locator` is its *origin*, a digest of
its sender and group. Entries from below feature level 3 have the locator 0, and no index row.

A message that is accepted again after a restore gets a revision above its locator, and is indexed as late.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from hashlib import blake2b

from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys
from kvraft.machine.users.queues import queues
from kvraft.machine.users.queues.queue_rows import EntryRow, QueueRow, decode_entry
from kvraft.storage.interfaces import StateReader

LATE, SCHEDULED = b"r", b"w"
_U64 = struct.Struct(">Q")
_PAIR = struct.Struct(">QQ")


def of_sender(sender_id: str) -> bytes:
    """Returns the first half of the origins of a sender's messages."""
    return _digest(sender_id)


def origin(sender_id: str, group_id: str) -> bytes:
    """Returns the origin of a scheduled message. As a number, it is the locator, and never 0."""
    return _digest(sender_id) + _digest(group_id)


def _digest(name: str) -> bytes:
    """Returns 4 bytes that are never all 0, because the locator 0 marks an entry without an index row."""
    return max(blake2b(name.encode(), digest_size=4).digest(), b"\0\0\0\1")


def late_key(queue_key: bytes, revision: int, seq: int) -> bytes:
    """Returns the index key of a late entry."""
    return queue_key + LATE + _PAIR.pack(revision, seq)


def scheduled_key(queue_key: bytes, entry: EntryRow, row_key: bytes) -> bytes:
    """Returns the index key of the scheduled entry at `row_key`."""
    return queue_key + SCHEDULED + _PAIR.pack(entry.locator, entry.revision) + row_key[-_PAIR.size :]


def entry_key_of(queue_key: bytes, index_key: bytes) -> bytes:
    """Returns the key of the entry that an index row refers to."""
    if index_key[len(queue_key) :].startswith(LATE):
        return keys.entry_key(queue_key, keys.seq_of_row(index_key))
    return keys.scheduled_key(queue_key, *_PAIR.unpack(index_key[-_PAIR.size :]))


def late(state: StateReader, queue_key: bytes, revision: int) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows of the late entries with a revision."""
    return _entries(state, queue_key, LATE + _U64.pack(revision))


def queued(
    state: StateReader, queue_key: bytes, queue: QueueRow, revision: int
) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows of the queued entries that can have a revision, which include all without a locator."""
    for first_locator in (0, revision):
        start = seek(state, queue_key, queue, first_locator)
        for row_key, row in state.scan(*keys.entry_range(queue_key, start)):
            if decode_entry(row).locator != first_locator:
                break
            yield row_key, row
    yield from late(state, queue_key, revision)


def accepted_until(
    state: StateReader, queue_key: bytes, queue: QueueRow, time_ms: int
) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows of the queued entries that can have been accepted by a time, some of them twice."""
    for row_key, row in state.scan(*keys.entry_range(queue_key, queue.ack_floor + 1)):
        entry = decode_entry(row)
        if entry.accept_ms > time_ms and entry.locator == entry.revision:
            break
        yield row_key, row
    yield from _entries(state, queue_key, LATE)


def scheduled(
    state: StateReader, queue_key: bytes, prefix: bytes, revision: int = 0
) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows of the scheduled entries whose origin begins with `prefix`, or is `prefix` if a
    revision is given. The caller may remove each."""
    return _entries(state, queue_key, SCHEDULED + prefix + (_U64.pack(revision) if revision else b""))


def _entries(state: StateReader, queue_key: bytes, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields the entries that the index rows with a prefix refer to."""
    for index_key, _ in queues.rows_in_steps(state, queue_key + prefix, prefix_end(queue_key + prefix)):
        row_key = entry_key_of(queue_key, index_key)
        row = state.get(row_key)
        assert row is not None, f"an index refers to the missing entry {row_key.hex()}"
        yield row_key, row


def seek(state: StateReader, queue_key: bytes, queue: QueueRow, locator: int) -> int:
    """Returns the sequence number from which the queued entries have at least this locator."""
    low, high = queue.ack_floor + 1, queue.next_seq
    while low < high:
        middle = (low + high) // 2
        # Sequence numbers have gaps, so the probe takes the next entry that exists.
        found = queues.first_from(state, queue_key, middle, high)
        if found is None or decode_entry(found[1]).locator >= locator:
            high = middle
        else:
            low = found[0] + 1
    return low
