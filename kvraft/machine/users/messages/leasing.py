"""Leasing hands each message of a queue to one of several workers (`queues.message_leases`).

An expired lease counts as a failed delivery. A worker that crashes fails all of its messages, so each of
them is next leased alone, and only the one that causes the crashes becomes a dead letter.
"""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.api.protowire import Writer
from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Answer, Failed, UserDataResult
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.registry import PLAIN_WORK, Steps, command
from kvraft.machine.users.core.rows import has_device
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.messages import acknowledgements
from kvraft.machine.users.messages.acknowledgements import Acknowledging
from kvraft.machine.users.queues import dead_letters, message_leases, queues
from kvraft.machine.users.queues.message_leases import NO_WORKER, Lease
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.machine.users.queues.queue_rows import decode_entry
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

BYTES_MAX = 1 << 20
"""A lease takes no further message once it has this much."""
EXPIRED = "the lease expired"
"""The reason of a dead letter whose last worker did not respond."""
_SKIPPED_MAX = 100
"""The expired, purged and dead-lettered messages that one command passes."""
_DELIVERIES, _LEASE_REVISION, _REMAINING, _LOST_SEQS, _ACK_FLOOR, _NEXT_SEQ = (
    message_pb2.LeaseMessagesResponse.DESCRIPTOR.fields_by_name[name].number
    for name in ("deliveries", "lease_revision", "remaining", "lost_seqs", "ack_floor", "next_seq")
)


def work_of(request: message_pb2.LeaseMessagesCommand) -> int:
    """Returns the approximate work of a lease."""
    return PLAIN_WORK * (request.max_messages + len(request.seqs) + len(request.nacks))


@command("lease_messages", work=lambda _, request: work_of(request))
def lease(space: UserSpace, request: message_pb2.LeaseMessagesCommand) -> Steps:
    """Applies the results of a worker's previous lease, and leases the next messages."""
    user_id, device_id = request.user_id, request.device_id
    queue = OpenQueue(space, user_id, device_id)
    if not (queue.row.live or has_device(space.state, user_id, device_id)):
        return Failed(Reason.DEVICE_NOT_FOUND, name=device_id)
    if space.get(keys.session_key(user_id, device_id)) is not None:
        return Failed(Reason.SESSION_OPEN)
    seqs, nacks = request.seqs[:], request.nacks[:]
    yield acknowledgements.work_under_lease(request.max_messages + len(seqs), len(nacks))
    acknowledging = Acknowledging(space, queue, True)
    yield from acknowledging.apply_results(request.previous_lease_revision, seqs, nacks)
    queue.settle()
    leasing, cursors = _Leasing(space, queue, request), (queue.row.leased_seq, queue.row.lease_due_ms)
    if 0 < queue.row.lease_due_ms <= space.clock_ms:
        yield from leasing.take_returned()
    yield from leasing.take_new()
    if leasing.seqs or leasing.skipped or cursors != (queue.row.leased_seq, queue.row.lease_due_ms):
        acknowledging.is_changed = True
    acknowledging.finish()
    yield from acknowledging.send_all_receipts()
    return message_pb2.LeaseMessagesResult(seqs=leasing.seqs, lost_seqs=acknowledging.lost_seqs)


def is_empty(executed: Command, answer: Answer) -> bool:
    """Returns whether a command is a lease that has neither results nor messages. Its response is not stored,
    because a long poll repeats it with one ID."""
    result = answer.result
    if not isinstance(result, UserDataResult) or result.kind != "lease_messages":
        return False
    request = executed.user_data.lease_messages
    return not (request.seqs or request.nacks or result.encoded())


def encoded_response(
    state: StateReader, queue: bytes, revision: int, result: message_pb2.LeaseMessagesResult, now_ms: int
) -> bytes:
    """Returns the `LeaseMessagesResponse` of the lease at `revision`, without a header. It has the messages
    that the lease still holds, which may be none by the time of a retry. `queue` is the queue's key."""
    row, writer, remaining_ms = queues.find_by_key(state, queue), Writer(), 0
    for seq in result.seqs[:]:
        held = message_leases.find(state, queue, seq)
        if held is not None and held.revision == revision and held.until_ms > now_ms:
            remaining_ms = held.until_ms - now_ms
            entry = decode_entry(state.get(keys.entry_key(queue, seq)) or b"")
            message = queues.encoded_message(state, entry)
            writer.data(_DELIVERIES, queues.encoded_delivery(row, seq, entry, message, False))
    if remaining_ms:
        writer.integer(_LEASE_REVISION, revision)
        writer.timestamp(_REMAINING, remaining_ms)  # a Duration has the same fields
    writer.integers(_LOST_SEQS, result.lost_seqs[:])
    writer.integer(_ACK_FLOOR, row.ack_floor)
    writer.integer(_NEXT_SEQ, row.next_seq)
    return writer.take()


class _Leasing:
    """The choice of the messages of one lease."""

    def __init__(self, space: UserSpace, queue: OpenQueue, request: message_pb2.LeaseMessagesCommand) -> None:
        self._space, self._queue = space, queue
        self._lease = Lease(space.clock_ms + request.lease_ms, space.revision)
        self._messages_left, self._bytes_left = request.max_messages, BYTES_MAX
        self.seqs: list[int] = []
        self.skipped = 0

    def take_returned(self) -> Iterator[int]:
        """Leases the messages whose lease or retry delay has ended, in steps."""
        space, key, row = self._space, self._queue.key, self._queue.row
        from_ms, count_max = row.lease_due_ms, self._messages_left + _SKIPPED_MAX
        ending = message_leases.earliest(space.state, key, from_ms, count_max)
        space.looked_at += len(ending)
        for until_ms, seq in ending:
            if until_ms > space.clock_ms or self._is_complete():
                break
            self._take_again(seq)
            yield 0
        first = message_leases.earliest(space.state, key, from_ms, 1)
        row.lease_due_ms = first[0][0] if first else 0

    def take_new(self) -> Iterator[int]:
        """Leases the oldest messages that have never been leased, in steps."""
        state, key, row = self._space.state, self._queue.key, self._queue.row
        while row.live and not self._is_complete():
            found = queues.first_from(state, key, max(row.leased_seq, row.ack_floor) + 1, row.next_seq)
            if found is None:
                row.leased_seq = row.next_seq - 1
                return
            seq, entry = found[0], decode_entry(found[1])
            if entry.expire_ms > self._space.clock_ms:
                self._take(seq, entry.size_bytes)
            else:
                self.skipped += 1
            row.leased_seq = seq
            yield 0

    def _is_complete(self) -> bool:
        return not self._messages_left or self._bytes_left <= 0 or self.skipped == _SKIPPED_MAX

    def _take_again(self, seq: int) -> None:
        """Leases a message whose lease has ended, unless it is about to leave the queue or needs a lease
        of its own."""
        space, queue = self._space, self._queue
        entry = decode_entry(space.get(keys.entry_key(queue.key, seq)) or b"")
        ended = message_leases.find(space.state, queue.key, seq)
        assert ended is not None, f"message {seq} is in the lease index, but has no lease"
        if entry.expire_ms <= space.clock_ms or seq <= queue.row.purged_seq:
            message_leases.delete(space, queue.key, seq)
            self.skipped += 1
        elif ended.revision == NO_WORKER:
            self._take(seq, entry.size_bytes)
        elif self.seqs:
            self._messages_left = 0
        elif dead_letters.count_any_failure(space, queue, seq, EXPIRED):
            self.skipped += 1
        else:
            self._take(seq, entry.size_bytes)
            self._messages_left = 0

    def _take(self, seq: int, size_bytes: int) -> None:
        message_leases.put(self._space, self._queue.key, self._queue.row, seq, self._lease)
        self.seqs.append(seq)
        self._messages_left -= 1
        self._bytes_left -= size_bytes
