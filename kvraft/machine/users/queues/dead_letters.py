"""Dead letters: a message whose delivery fails repeatedly is set aside, so that later ones are delivered.

By default, only failures of the first message count. A device that crashes fails all its in-flight messages,
and the one that caused the crash eventually becomes the first. The queue's row has that count. With
`Nack.always_count`, a later message keeps a count in its own row until it becomes the first.

Under the standard policy, a dead letter expires when the message would have, and a redrive does not extend
that time.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from kvraft.api.limits import DAY_MS
from kvraft.api.reasons import Reason
from kvraft.machine import features
from kvraft.machine.results import Failed
from kvraft.machine.users.core import keys, policy
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.rows import has_device
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import collapse_keys, outcomes, queues
from kvraft.machine.users.queues.open_queue import OpenQueue, set_expiry
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.v1 import message_pb2, user_data_pb2

ATTEMPTS_MAX = 20
"""Failed deliveries after which a message becomes a dead letter."""
KEPT_MAX = 1_000
"""Dead letters per device. Beyond this, the oldest is deleted."""


def is_first(queue: OpenQueue, seq: int) -> bool:
    """Returns whether this is the first message, whose failures count. The queue must be settled."""
    return bool(queue.row.live) and seq == queue.row.ack_floor + 1


def count_failure(space: UserSpace, queue: OpenQueue, reason: str) -> bool:
    """Counts a failure of a settled queue's first message. Returns whether it became a dead letter."""
    row = queue.row
    seq = row.ack_floor + 1
    if row.suspect_seq != seq:
        row.suspect_seq, row.attempts = seq, 0
    row.attempts += 1
    if row.attempts < ATTEMPTS_MAX:
        return False
    _dead_letter(space, queue, seq, reason, row.attempts)
    return True


def counts_later(space: UserSpace, queue: OpenQueue, nack: message_pb2.Nack) -> bool:
    """Returns whether a failure counts against a message that is not the first."""
    if not nack.always_count or space.level < features.COUNTED_FAILURES:
        return False
    return space.get(keys.entry_key(queue.key, nack.seq)) is not None


def count_later_failure(space: UserSpace, queue: OpenQueue, seq: int, reason: str) -> bool:
    """Like `count_failure`, for a queued message that is not the first."""
    row_key = keys.entry_key(queue.key, seq)
    encoded = space.get(row_key)
    assert encoded is not None
    entry = EntryRow.decode(encoded)
    entry.failures += 1
    if entry.failures < ATTEMPTS_MAX:
        space.put(row_key, entry.encode(), encoded)
        return False
    _dead_letter(space, queue, seq, reason, entry.failures)
    return True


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
    row = queue.row
    row.dead += 1
    if row.dead_letters == KEPT_MAX:
        ((row_key, oldest),) = islice(space.state.scan(*keys.dead_letter_range(queue.key)), 1)
        _drop(space, queue, row_key, oldest)
    space.put(keys.dead_letter_key(queue.key, seq), entry.encode(), None)
    row.dead_letters += 1
    queue.settle()


@command("redrive_dead_letters")
def redrive(
    space: UserSpace, request: message_pb2.RedriveDeadLettersRequest
) -> message_pb2.RedriveDeadLettersResponse | Failed:
    """Requeues dead letters in order while they fit, without collapse keys, which newer messages may have.

    An `edited` event has its key, by which a later edit or deletion finds it."""
    if not has_device(space.state, request.user_id, request.device_id):
        return Failed(Reason.DEVICE_NOT_FOUND, name=request.device_id)
    queue = OpenQueue(space, request.user_id, request.device_id)
    stored = queue.row.dead_letters
    expire(space, queue)
    rows = _select(space, queue, request.seqs)
    redriven = 0
    for row_key, encoded in rows:
        entry = EntryRow.decode(encoded)
        if not queue.has_room(entry.size_bytes):
            break
        space.delete(row_key, encoded)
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
        redriven += 1
    queue.row.dead_letters -= redriven
    if queue.row.dead_letters != stored:
        queue.close()
    return message_pb2.RedriveDeadLettersResponse(redriven=redriven, left=len(rows) - redriven)


def expire(space: UserSpace, queue: OpenQueue) -> int:
    """Deletes the dead letters that have expired. Returns when the next one does, or 0."""
    if not queue.row.dead_letters or space.level < features.MESSAGE_LIFETIME:
        return 0
    space.looked_at += queue.row.dead_letters
    later = []
    for row_key, encoded in queues.rows_in_steps(space.state, *keys.dead_letter_range(queue.key)):
        entry = EntryRow.decode(encoded)
        if not _expires(space, entry):
            later.append(space.clock_ms + DAY_MS)  # the policy may change
        elif entry.expire_ms > space.clock_ms:
            later.append(entry.expire_ms)
        else:
            _drop(space, queue, row_key, encoded)
    return min(later, default=0)


def _expires(space: UserSpace, entry: EntryRow) -> bool:
    """Returns whether a dead letter keeps the expiry of its message. A disappearing message always does."""
    return not policy.is_legacy(space) or queues.message_of(space.state, entry).HasField("disappear_time")


@command("delete_dead_letters")
def delete(
    space: UserSpace, request: message_pb2.DeleteDeadLettersRequest
) -> message_pb2.DeleteDeadLettersResponse | Failed:
    """Deletes dead letters."""
    if not has_device(space.state, request.user_id, request.device_id):
        return Failed(Reason.DEVICE_NOT_FOUND, name=request.device_id)
    queue = OpenQueue(space, request.user_id, request.device_id)
    rows = _select(space, queue, request.seqs)
    for row_key, encoded in rows:
        _drop(space, queue, row_key, encoded)
    if rows:
        row = queue.row
        if space.level >= features.MESSAGE_LIFETIME and not (row.live or row.scheduled or row.dead_letters):
            queue.set_deadline(0)
        queue.close()
    return message_pb2.DeleteDeadLettersResponse(deleted=len(rows))


def _drop(space: UserSpace, queue: OpenQueue, row_key: bytes, encoded: bytes) -> None:
    """Deletes a dead letter, records the outcome and releases its body."""
    space.delete(row_key, encoded)
    queue.discard(EntryRow.decode(encoded), outcomes.DEAD_LETTER_DELETED)
    queue.row.dead_letters -= 1


def _select(space: UserSpace, queue: OpenQueue, seqs: Iterable[int]) -> list[tuple[bytes, bytes]]:
    """Returns the rows of the existing dead letters among `seqs` in order, or all if `seqs` is empty."""
    wanted = sorted(set(seqs))
    if not wanted:
        return list(space.state.scan(*keys.dead_letter_range(queue.key)))
    row_keys = [keys.dead_letter_key(queue.key, seq) for seq in wanted]
    return [(row_key, row) for row_key in row_keys if (row := space.get(row_key)) is not None]
