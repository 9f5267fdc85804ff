"""Message queues as they are read, and how all of one goes.

A queue is a row with its counters and, behind it, a row for each message under the number it was given. The
numbers of messages that are gone leave holes: `ack_floor` is the number before the first message that is
there, or the last number that was given if there is none. Changes are made by `open_queue.OpenQueue`.

Messages are looked for one by one by their numbers, which are dense but for the few that expired, were
collapsed or acknowledged out of turn; only across a wide hole rows are scanned for the next one.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from itertools import islice
from typing import NamedTuple

from kvraft.api.limits import QUEUE_BYTES_MAX, QUEUE_MESSAGES_MAX
from kvraft.machine.keys import prefix_end
from kvraft.machine.plain import Outgoing
from kvraft.machine.protowire import Writer
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import ROW_WORK, UserSpace
from kvraft.machine.users.queues import bodies, due_index, sequences
from kvraft.machine.users.queues.queue_rows import EntryRow, QueueRow, decode_queue
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

MESSAGES_MAX = QUEUE_MESSAGES_MAX
"""Of one queue, those that are scheduled included."""
BYTES_MAX = QUEUE_BYTES_MAX
"""Of the messages of one queue, as `size_of` counts them, those that are scheduled included."""
_OVERHEAD_BYTES = 256
_PROBES = 16
"""Numbers that are looked up one by one before rows are scanned: a scan costs about as much."""
_ENTRY_WORK = 5 * ROW_WORK
"""Of a message that goes, with its places by time and collapse key, and its body and who else has it."""
_ROWS_AT_ONCE = 256
"""Rows that are held in memory while a queue is removed."""


class QueuedMessage(NamedTuple):
    """A message in a queue."""

    seq: int
    entry: EntryRow
    message: message_pb2.Message
    """What was sent, wherever it is stored."""


def size_of(message: Outgoing) -> int:
    """Returns what a message counts for the quota, bytes: its payload, the names of its media, and 256 for
    the rest. Not the size of its row, which depends on how it is written."""
    size_bytes = _OVERHEAD_BYTES + len(message.payload)
    media = message.media
    if media is not None:
        size_bytes += len(media.uri.encode()) + len(media.mime_type.encode())
    return size_bytes


def find(state: StateReader, user_id: str, device_id: str) -> QueueRow:
    """Returns how the queue of a device stands."""
    return find_by_key(state, keys.queue_key(user_id, device_id))


def find_by_key(state: StateReader, queue: bytes) -> QueueRow:
    """Like `find`, given the key of the queue's row."""
    row = state.get(queue)
    return sequences.new_queue(state, queue) if row is None else decode_queue(row)


def first_from(state: StateReader, queue: bytes, seq: int, next_seq: int) -> tuple[int, bytes] | None:
    """Returns the first message of the queue whose row is `queue` with this number or a higher one: its
    number and row. `next_seq` is the queue's."""
    probed = min(seq + _PROBES, next_seq)
    while seq < probed:
        row = state.get(keys.entry_key(queue, seq))
        if row is not None:
            return seq, row
        seq += 1
    if probed == next_seq:
        return None
    for row_key, row in state.scan(*keys.entry_range(queue, probed)):
        return keys.seq_of_row(row_key), row
    return None


def live_after(
    state: StateReader, user_id: str, device_id: str, after_seq: int, clock_ms: int
) -> Iterator[QueuedMessage]:
    """Yields the messages with higher numbers than this, in order, without those that have expired by
    `clock_ms`. Lazy, and good across changes of the state: it ends with the last message that was there when
    it began."""
    row = find(state, user_id, device_id)
    queue = keys.queue_key(user_id, device_id)
    seq = max(after_seq, row.ack_floor) + 1
    while (found := first_from(state, queue, seq, row.next_seq)) is not None:
        seq = found[0] + 1
        if seq > row.next_seq:
            return
        entry = EntryRow.decode(found[1])
        if entry.expire_ms > clock_ms:
            yield QueuedMessage(found[0], entry, message_of(state, entry))


def message_of(state: StateReader, entry: EntryRow) -> message_pb2.Message:
    """Returns what was sent."""
    if entry.body_id:
        return bodies.read(state, entry.body_owner, entry.body_id)
    return message_pb2.Message.FromString(entry.message)


def delivery(row: QueueRow, queued: QueuedMessage, *, redelivered: bool = False) -> message_pb2.Delivery:
    """Returns a message of the queue whose row is `row` as a device gets it. `redelivered`: the device may
    have it already, which is also so if an attempt failed."""
    seq, entry, message = queued
    failures = row.attempts if seq == row.suspect_seq else 0
    delivered = message_pb2.Delivery(
        seq=seq,
        message=message,
        revision=entry.revision,
        attempt=failures + 1,
        redelivered=redelivered or failures > 0,
    )
    delivered.accept_time.FromMilliseconds(entry.accept_ms)
    delivered.expire_time.FromMilliseconds(entry.expire_ms)
    return delivered


def encoded_delivery(
    state: StateReader, row: QueueRow, seq: int, entry: EntryRow, redelivered: bool
) -> bytes:
    """Returns the encoding of `delivery` without parsing the stored message."""
    message = bodies.read_encoded(state, entry.body_owner, entry.body_id) if entry.body_id else entry.message
    failures = row.attempts if seq == row.suspect_seq else 0
    writer = Writer()
    writer.integer(1, seq)
    writer.data(2, message)
    writer.timestamp(3, entry.accept_ms)
    writer.integer(4, entry.revision)
    writer.integer(5, failures + 1)
    writer.integer(6, redelivered or failures > 0)
    writer.timestamp(7, entry.expire_ms)
    return writer.take()


def dead_letters(state: StateReader, user_id: str, device_id: str, after_seq: int) -> Iterator[QueuedMessage]:
    """Yields the dead letters with higher numbers than this, in order. Not to be used across a change of the
    state."""
    queue = keys.queue_key(user_id, device_id)
    for row_key, row in state.scan(*keys.dead_letter_range(queue, after_seq + 1)):
        entry = EntryRow.decode(row)
        yield QueuedMessage(keys.seq_of_row(row_key), entry, message_of(state, entry))


def work_of(row: QueueRow) -> int:
    """Returns how much work it is at most to take everything out of a queue."""
    return _ENTRY_WORK * (row.live + row.scheduled + row.dead_letters)


def remove(space: UserSpace, user_id: str, device_id: str) -> Generator[int, None, int]:
    """Removes a queue with everything that is in it, dead letters among it; how many messages were queued or
    scheduled."""
    queue = keys.queue_key(user_id, device_id)
    row = space.get(queue)
    if row is None:
        return 0
    header = QueueRow.decode(row)
    space.touched.queues[user_id, device_id] = None
    if header.due_ms:
        due_index.delete(space, header.due_ms, user_id, device_id)
    for row_key, behind in rows_in_steps(space.state, queue + b"\x00", prefix_end(queue)):
        if row_key[len(queue) : len(queue) + 1] in _WITH_ENTRY:
            entry = EntryRow.decode(behind)
            if entry.body_id:
                bodies.release(space, entry.body_owner, entry.body_id)
        space.delete(row_key, behind)
        yield 0
    space.delete(queue, row)
    sequences.retire(space, queue, header)
    return header.live + header.scheduled


_WITH_ENTRY = (b"e", b"l", b"v")


def rows_in_steps(state: StateReader, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows of a range that may be deleted one by one as they come."""
    while rows := list(islice(state.scan(start, end), _ROWS_AT_ONCE)):
        yield from rows
        start = rows[-1][0] + b"\x00"
