"""Reading and removing message queues. `open_queue` makes all other changes.

A queue is a row of counters, followed by a row for each message under its sequence number. `ack_floor` is the
number before the first remaining message, or the last number assigned if the queue is empty.

Sequence numbers are dense, except where messages expired, were collapsed or were acknowledged out of order.
Messages are therefore read by point lookups, and only a wide gap needs a scan.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from dataclasses import asdict
from itertools import islice
from typing import Any, NamedTuple

from kvraft.api.limits import QUEUE_BYTES_MAX, QUEUE_MESSAGES_MAX
from kvraft.api.protowire import Writer
from kvraft.machine import fields
from kvraft.machine.keys import prefix_end
from kvraft.machine.plain import Outgoing
from kvraft.machine.users.core import exports, keys
from kvraft.machine.users.core.space import ROW_WORK, UserSpace
from kvraft.machine.users.queues import bodies, due_index, sequences
from kvraft.machine.users.queues.queue_rows import EntryRow, QueueRow, decode_queue
from kvraft.machine.work import PAGE_BYTES
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

MESSAGES_MAX = QUEUE_MESSAGES_MAX
"""Per queue, including scheduled messages and dead letters."""
BYTES_MAX = QUEUE_BYTES_MAX
"""Per queue, as `size_of` counts them, including scheduled messages and dead letters."""
_OVERHEAD_BYTES = 256
_PROBES = 16
"""Point lookups before falling back to a scan, which costs about as much."""
_ENTRY_WORK = 5 * ROW_WORK
"""The cost of removing a message with its index rows, body and reference count."""
_BATCH_ROWS = 256
"""Rows held in memory while a queue is removed."""
_UNEXPORTED = (
    "push",
    "dead_bytes",
    "dead_scan_ms",
    "jobs",
    "job_bytes",
    "leased_seq",
    "lease_due_ms",
    "purged_seq",
)


class QueuedMessage(NamedTuple):
    """A message in a queue."""

    seq: int
    entry: EntryRow
    message: message_pb2.Message
    """The body, whether inline or shared."""


def size_of(message: Outgoing) -> int:
    """Returns a message's size for the quota, in bytes: its payload, its media URI and MIME type, and 256 for
    the rest. It does not depend on the encoding."""
    size_bytes = _OVERHEAD_BYTES + len(message.payload)
    media = message.media
    if media is not None:
        size_bytes += len(media.uri.encode()) + len(media.mime_type.encode())
    return size_bytes


def find(state: StateReader, user_id: str, device_id: str) -> QueueRow:
    """Returns the state of a device's queue."""
    return find_by_key(state, keys.queue_key(user_id, device_id))


def find_by_key(state: StateReader, queue: bytes) -> QueueRow:
    """Like `find`, given the key of the queue's row."""
    row = state.get(queue)
    return sequences.new_queue(state, queue) if row is None else decode_queue(row)


def first_from(state: StateReader, queue: bytes, seq: int, next_seq: int) -> tuple[int, bytes] | None:
    """Returns the sequence number and row of the first message from `seq` on. `queue` is the queue's key."""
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
    """Yields the messages after `after_seq` that have not expired by `clock_ms`, in order. The state may
    change meanwhile; messages appended after the first step are not included."""
    row = find(state, user_id, device_id)
    queue = keys.queue_key(user_id, device_id)
    seq = max(after_seq, row.ack_floor, row.purged_seq) + 1
    while (found := first_from(state, queue, seq, row.next_seq)) is not None:
        seq = found[0] + 1
        if seq > row.next_seq:
            return
        entry = EntryRow.decode(found[1])
        if entry.expire_ms > clock_ms:
            yield QueuedMessage(found[0], entry, message_of(state, entry))


def message_of(state: StateReader, entry: EntryRow) -> message_pb2.Message:
    """Returns the body of an entry, whether inline or shared."""
    if entry.body_id:
        return bodies.read(state, entry.body_owner, entry.body_id)
    return message_pb2.Message.FromString(entry.message)


def shared_message(space: UserSpace, entry: EntryRow) -> message_pb2.Message:
    """Like `message_of`, but decodes a group's message once for all queues. The caller must not change it."""
    if not entry.body_id:
        return message_of(space.state, entry)
    if space.body is None or space.body[:2] != (entry.body_owner, entry.body_id):
        space.body = entry.body_owner, entry.body_id, message_of(space.state, entry)
    message: message_pb2.Message = space.body[2]
    return message


def target_of(event: message_pb2.Message) -> message_pb2.MessageEvent.Target:
    """Returns the message that an `edited` or `deleted` event names."""
    return event.event.edited if event.event.HasField("edited") else event.event.deleted


def encoded_message(state: StateReader, entry: EntryRow) -> bytes:
    """Like `message_of`, without decoding."""
    return bodies.read_encoded(state, entry.body_owner, entry.body_id) if entry.body_id else entry.message


def delivery(row: QueueRow, queued: QueuedMessage) -> message_pb2.Delivery:
    """Returns the `Delivery` of a message that is pulled."""
    encoded = encoded_delivery(row, queued.seq, queued.entry, queued.message.SerializeToString(), False)
    return message_pb2.Delivery.FromString(encoded)


def encoded_delivery(row: QueueRow, seq: int, entry: EntryRow, message: bytes, redelivered: bool) -> bytes:
    """Returns an encoded `Delivery` without parsing `message`, the entry's `encoded_message`. It is marked as
    redelivered if `redelivered` is set or an earlier attempt failed."""
    failures = row.attempts if seq == row.suspect_seq else entry.failures
    writer = Writer()
    writer.integer(fields.Delivery_seq, seq)
    writer.data(fields.Delivery_message, message)
    writer.timestamp(fields.Delivery_accept_time, entry.accept_ms)
    writer.integer(fields.Delivery_revision, entry.revision)
    writer.integer(fields.Delivery_attempt, failures + 1)
    writer.integer(fields.Delivery_redelivered, redelivered or failures > 0)
    writer.timestamp(fields.Delivery_expire_time, entry.expire_ms)
    return writer.take()


def dead_letters(state: StateReader, user_id: str, device_id: str, after_seq: int) -> Iterator[QueuedMessage]:
    """Yields the dead letters after `after_seq`, in order. The state must not change meanwhile."""
    queue = keys.queue_key(user_id, device_id)
    for row_key, row in state.scan(*keys.dead_letter_range(queue, after_seq + 1)):
        entry = EntryRow.decode(row)
        yield QueuedMessage(keys.seq_of_row(row_key), entry, message_of(state, entry))


def work_of(row: QueueRow) -> int:
    """Returns an upper bound of the work to empty a queue."""
    pages = (row.live_bytes + row.scheduled_bytes + row.dead_bytes) // PAGE_BYTES
    return _ENTRY_WORK * (row.live + row.scheduled + row.dead_letters) + pages


def remove(space: UserSpace, user_id: str, device_id: str) -> Generator[int, None, int]:
    """Removes a queue, including its dead letters. Returns the number of queued and scheduled messages."""
    queue, count = keys.queue_key(user_id, device_id), detach(space, user_id, device_id)
    for row_key, row in rows_in_steps(space.state, queue, prefix_end(queue)):
        remove_row(space, row_key, row)
        yield 0
    return count


def detach(space: UserSpace, user_id: str, device_id: str) -> int:
    """Begins the removal of a queue: afterward, nothing outside its rows refers to it. Returns the number of
    queued and scheduled messages."""
    queue = keys.queue_key(user_id, device_id)
    if (row := space.get(queue)) is None:
        return 0
    header = QueueRow.decode(row)
    space.touched.queues[user_id, device_id] = None
    if header.due_ms:
        due_index.delete(space, header.due_ms, user_id, device_id)
    # A later queue of this device must not reuse these numbers.
    sequences.retire(space, queue, header)
    return header.live + header.scheduled


def remove_row(space: UserSpace, row_key: bytes, row: bytes) -> None:
    """Deletes any row of a detached queue, and releases the body that it refers to."""
    tag_at = row_key.index(0, len(keys.owner_prefix(row_key))) + 1
    if row_key[tag_at : tag_at + 1] in _ENTRY_TAGS and (entry := EntryRow.decode(row)).body_id:
        bodies.release(space, entry.body_owner, entry.body_id)
    space.delete(row_key, row)


_ENTRY_TAGS = (b"e", b"l", b"v")


def rows_in_steps(state: StateReader, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows of a range. It reads them in batches with separate scans, so the caller may delete rows
    or pause meanwhile."""
    while rows := list(islice(state.scan(start, end), _BATCH_ROWS)):
        yield from rows
        start = rows[-1][0] + b"\x00"


def export(state: StateReader, user_id: str, device_id: str) -> exports.Items:
    """Yields a queue's counters, and its queued, scheduled and dead messages, for `export=` in `devices`."""
    queue = keys.queue_key(user_id, device_id)
    if (row := state.get(queue)) is None:
        return
    counters = {
        name: count for name, count in asdict(decode_queue(row)).items() if count and name not in _UNEXPORTED
    }
    # As in protobuf's JSON mapping, 64-bit numbers are strings.
    counters = {name: count if name == "attempts" else str(count) for name, count in counters.items()}
    yield "queue", {"device_id": device_id, **counters}
    for row_key, each in state.scan(*keys.entry_range(queue, 0)):
        yield "message", {"seq": str(keys.seq_of_row(row_key)), **_exported(state, device_id, each)}
    for row_key, each in state.scan(*keys.scheduled_range(queue)):
        due_time = exports.time_of(keys.due_of_scheduled(row_key))
        yield "scheduled", {"deliver_time": due_time, **_exported(state, device_id, each)}
    for row_key, each in state.scan(*keys.dead_letter_range(queue)):
        yield "dead_letter", {"seq": str(keys.seq_of_row(row_key)), **_exported(state, device_id, each)}


def _exported(state: StateReader, device_id: str, row: bytes) -> dict[str, Any]:
    entry = EntryRow.decode(row)
    line: dict[str, Any] = {"device_id": device_id, "accept_time": exports.time_of(entry.accept_ms)}
    line["message"] = exports.fields_of(message_of(state, entry))
    if entry.expire_ms:  # a scheduled message with the default TTL has no expiry until it is due
        line["expire_time"] = exports.time_of(entry.expire_ms)
    if entry.dead_ms:
        line.update(dead_time=exports.time_of(entry.dead_ms), reason=entry.reason, attempts=entry.attempts)
    return line
