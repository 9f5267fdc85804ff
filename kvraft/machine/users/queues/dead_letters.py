"""Dead letters: a message whose delivery fails repeatedly is set aside, so that later ones are delivered.

A negative acknowledgement counts against its own message. A disconnect counts only against the first: a
device that crashes fails all its in-flight messages, and the one that caused the crash eventually becomes the
first. The queue's row has the first message's count, and a later message keeps one in its own row.

A dead letter counts toward the queue's limits and its sender's quota. Under the standard policy, it expires
when the message would have, and a redrive does not extend that time. Several commands read all dead letters,
so jobs make no more of them than other messages can: beyond that, a failed message stays queued.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from kvraft.api.limits import DAY_MS, QUEUE_BYTES_MAX, QUEUE_MESSAGES_MAX
from kvraft.api.reasons import Reason
from kvraft.machine import features
from kvraft.machine.results import Failed
from kvraft.machine.users.core import keys, policy
from kvraft.machine.users.core.registry import Steps, command
from kvraft.machine.users.core.rows import has_device
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import collapse_keys, missed, outcomes, queues
from kvraft.machine.users.queues.open_queue import OpenQueue, set_expiry
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.v1 import message_pb2, user_data_pb2

ATTEMPTS_MAX = 20
"""Failed deliveries after which a message becomes a dead letter."""
KEPT_MAX = 1_000
"""Below feature level 9, the dead letters per device. Beyond this, the oldest is deleted."""
_FEW_MAX = 1_000
"""More dead letters than these are searched for expired ones only once in `_SCAN_INTERVAL_MS`."""
_SCAN_INTERVAL_MS = 10_000


def is_first(queue: OpenQueue, seq: int) -> bool:
    """Returns whether this is the first message. The queue must be settled."""
    return bool(queue.row.live) and seq == queue.row.ack_floor + 1


def count_failure(space: UserSpace, queue: OpenQueue, reason: str) -> bool:
    """Counts a failure of a settled queue's first message. Returns whether it became a dead letter."""
    row = queue.row
    seq = row.ack_floor + 1
    if row.suspect_seq != seq:
        row.suspect_seq, row.attempts = seq, 0
    row.attempts = min(row.attempts + 1, ATTEMPTS_MAX)
    if row.attempts < ATTEMPTS_MAX or _is_full(queue):
        return False
    _dead_letter(space, queue, seq, reason, row.attempts)
    return True


def counts_later(space: UserSpace, queue: OpenQueue, nack: message_pb2.Nack) -> bool:
    """Returns whether a failure counts against a message that is not the first."""
    level_min = features.COUNTED_FAILURES if nack.always_count else features.ALL_FAILURES
    return space.level >= level_min and space.get(keys.entry_key(queue.key, nack.seq)) is not None


def count_later_failure(space: UserSpace, queue: OpenQueue, seq: int, reason: str) -> bool:
    """Like `count_failure`, for a queued message that is not the first."""
    row_key = keys.entry_key(queue.key, seq)
    encoded = space.get(row_key)
    assert encoded is not None
    entry = EntryRow.decode(encoded)
    entry.failures = min(entry.failures + 1, ATTEMPTS_MAX)
    if entry.failures < ATTEMPTS_MAX or _is_full(queue):
        space.put(row_key, entry.encode(), encoded)
        return False
    _dead_letter(space, queue, seq, reason, entry.failures)
    return True


def count_any_failure(space: UserSpace, queue: OpenQueue, seq: int, reason: str) -> bool:
    """Like `count_failure`, for any queued message."""
    queue.settle()
    if is_first(queue, seq):
        return count_failure(space, queue, reason)
    return count_later_failure(space, queue, seq, reason)


def _is_full(queue: OpenQueue) -> bool:
    """Returns whether a queue with jobs has no room for another dead letter."""
    row = queue.row
    return row.jobs > 0 and (row.dead_letters >= QUEUE_MESSAGES_MAX or row.dead_bytes >= QUEUE_BYTES_MAX)


@command("fail_delivery")
def fail_delivery(
    space: UserSpace, command: user_data_pb2.FailDeliveryCommand
) -> user_data_pb2.FailDeliveryResponse:
    """Counts a failed delivery if the message is the first in its queue."""
    queue = OpenQueue(space, command.user_id, command.device_id)
    if not is_first(queue, command.seq):
        return user_data_pb2.FailDeliveryResponse()
    dead = count_failure(space, queue, command.reason)
    queue.close()
    return user_data_pb2.FailDeliveryResponse(dead=dead)


def _dead_letter(space: UserSpace, queue: OpenQueue, seq: int, reason: str, attempts: int) -> None:
    """Moves a message to the dead letters. It keeps its reference to a shared body, for a redrive."""
    encoded = space.get(keys.entry_key(queue.key, seq))
    assert encoded is not None, f"message {seq} should be queued, but is missing"
    entry = queue.take(seq, encoded)
    entry.reason, entry.attempts, entry.failures, entry.dead_ms = reason, attempts, 0, space.clock_ms
    row, is_limited = queue.row, space.level >= features.KEPT_DEAD_LETTERS
    row.dead += 1
    if not is_limited and row.dead_letters == KEPT_MAX:
        ((row_key, oldest),) = islice(space.state.scan(*keys.dead_letter_range(queue.key)), 1)
        _drop(space, queue, row_key, oldest)
    if is_limited and missed.is_request(entry) and not queue.has_room(entry.size_bytes):
        # These events bypass the limits, so nothing else would bound their dead letters.
        queue.release(entry)
    else:
        space.put(keys.dead_letter_key(queue.key, seq), entry.encode(), None)
        queue.count_dead(entry, 1, entry.size_bytes)
        if is_limited and not row.dead_bytes:
            _count_all(space, queue)
    queue.settle()


def _count_all(space: UserSpace, queue: OpenQueue) -> None:
    """Begins to count the dead letters toward the limits, including those from below feature level 9."""
    space.looked_at += queue.row.dead_letters
    for _, encoded in queues.rows_in_steps(space.state, *keys.dead_letter_range(queue.key)):
        entry = EntryRow.decode(encoded)
        queue.row.dead_bytes += entry.size_bytes
        queue.count_usage(entry.sources, 1, entry.size_bytes)


@command("redrive_dead_letters")
def redrive(space: UserSpace, request: message_pb2.RedriveDeadLettersRequest) -> Steps:
    """Requeues dead letters in order. Those that count toward the limits always fit."""
    if not has_device(space.state, request.user_id, request.device_id):
        return Failed(Reason.DEVICE_NOT_FOUND, name=request.device_id)
    queue = OpenQueue(space, request.user_id, request.device_id)
    stored = queue.row.dead_letters
    yield queues.work_of(queue.row)
    _drop_expired(space, queue, stored)
    count, rows = _select(space, queue, request.seqs)
    redriven = 0
    for row_key, encoded in rows:
        entry = EntryRow.decode(encoded)
        if not (queue.row.dead_bytes or queue.has_room(entry.size_bytes)):
            break
        space.delete(row_key, encoded)
        queue.count_dead(entry, -1, -entry.size_bytes)
        _requeue(space, queue, entry)
        redriven += 1
        yield 0
    if queue.row.dead_letters != stored:
        queue.close()
    return message_pb2.RedriveDeadLettersResponse(redriven=redriven, left=count - redriven)


def _requeue(space: UserSpace, queue: OpenQueue, entry: EntryRow) -> None:
    """Appends a dead letter without its collapse key, which a newer message may have. An `edited` event has
    its key, by which a later edit or deletion finds it."""
    entry.reason, entry.attempts, entry.dead_ms = "", 0, 0
    if not _expires(space, entry):
        entry.expire_ms = 0
    if space.level < features.MESSAGE_LIFETIME:
        entry.collapse_key = ""
    else:
        message = queues.message_of(space.state, entry)
        entry.collapse_key = collapse_keys.of_edits(message) if message.event.HasField("edited") else ""
    set_expiry(entry, space.clock_ms)
    queue.append(entry, entry.encode())


def expire(space: UserSpace, queue: OpenQueue) -> int:
    """Deletes dead letters that have expired. Returns when to continue, or 0 if none are left."""
    row = queue.row
    if row.dead_letters > _FEW_MAX:
        if row.dead_scan_ms > space.clock_ms:
            return row.dead_scan_ms
        row.dead_scan_ms = space.clock_ms + _SCAN_INTERVAL_MS
    return _drop_expired(space, queue, _FEW_MAX)


def _drop_expired(space: UserSpace, queue: OpenQueue, count_max: int) -> int:
    """Deletes up to `count_max` expired dead letters. Returns the earliest expiry of the others, or 0."""
    if not queue.row.dead_letters or space.level < features.MESSAGE_LIFETIME:
        return 0
    space.looked_at += queue.row.dead_letters
    later, kept_min = [], queue.row.dead_letters - count_max
    for row_key, encoded in queues.rows_in_steps(space.state, *keys.dead_letter_range(queue.key)):
        entry = EntryRow.decode(encoded)
        if not _expires(space, entry):
            later.append(space.clock_ms + DAY_MS)  # the policy may change
        elif entry.expire_ms > space.clock_ms or queue.row.dead_letters == kept_min:
            later.append(entry.expire_ms)
        else:
            _drop(space, queue, row_key, encoded)
    return min(later, default=0)


def _expires(space: UserSpace, entry: EntryRow) -> bool:
    """Returns whether a dead letter keeps the expiry of its message. A disappearing message always does."""
    return not policy.is_legacy(space) or queues.message_of(space.state, entry).HasField("disappear_time")


@command("delete_dead_letters")
def delete(space: UserSpace, request: message_pb2.DeleteDeadLettersRequest) -> Steps:
    """Deletes dead letters."""
    if not has_device(space.state, request.user_id, request.device_id):
        return Failed(Reason.DEVICE_NOT_FOUND, name=request.device_id)
    queue = OpenQueue(space, request.user_id, request.device_id)
    yield queues.work_of(queue.row)
    count, rows = _select(space, queue, request.seqs)
    for row_key, encoded in rows:
        _drop(space, queue, row_key, encoded)
        yield 0
    if count:
        row = queue.row
        if space.level >= features.MESSAGE_LIFETIME and not (row.live or row.scheduled or row.dead_letters):
            queue.set_deadline(0)
        queue.close()
    return message_pb2.DeleteDeadLettersResponse(deleted=count)


def _drop(space: UserSpace, queue: OpenQueue, row_key: bytes, encoded: bytes) -> None:
    """Deletes a dead letter, records the outcome and releases its body."""
    space.delete(row_key, encoded)
    entry = EntryRow.decode(encoded)
    queue.discard(entry, outcomes.DEAD_LETTER_DELETED)
    queue.count_dead(entry, -1, -entry.size_bytes)


def _select(
    space: UserSpace, queue: OpenQueue, seqs: Iterable[int]
) -> tuple[int, Iterator[tuple[bytes, bytes]]]:
    """Returns the number and the rows of the existing dead letters among `seqs` in order, or of all if `seqs`
    is empty. The rows are read as the caller proceeds."""
    if not (wanted := sorted(set(seqs))):
        return queue.row.dead_letters, queues.rows_in_steps(space.state, *keys.dead_letter_range(queue.key))
    row_keys = [each for seq in wanted if space.get(each := keys.dead_letter_key(queue.key, seq)) is not None]
    return len(row_keys), ((each, space.get(each) or b"") for each in row_keys)
