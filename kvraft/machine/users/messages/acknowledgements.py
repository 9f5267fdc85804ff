"""Acknowledgements delete messages from a device's queue; negative ones count failed deliveries.

Only the device's current session may acknowledge: its epoch fences off earlier ones. A command applies
acknowledgements, then failures, then receipts, which are ordinary messages and may go to the same queue.
"""

from __future__ import annotations

from kvraft.api import binary
from kvraft.api.reasons import Reason
from kvraft.machine import features, fields, plain, work
from kvraft.machine.plain import Acknowledgement, Order
from kvraft.machine.protowire import Reader, Writer
from kvraft.machine.results import Failed, UserDataResult
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import effects, keys
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.registry import Steps, command
from kvraft.machine.users.core.rows import has_device
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import absence, dead_letters, queues
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.v1 import message_pb2, session_pb2

RECEIPT_MESSAGES_MAX = 1_000
"""Message IDs in one receipt, which then fits the payload limit."""
_UNPAUSED_MAX = 16
"""Each message may cause a receipt to another user, whose rows may be uncached."""
STEP_MESSAGES_MAX = 500
"""A command that acknowledges more goes in steps of this size."""
NO_EPOCH = "the device has an open session, so `epoch` is required; GetSession returns it"
_EPOCHS: dict[bytes, int] = {}
"""A cache. Every acknowledgement reads its session, which rarely changes."""


@command("acknowledge_messages")
def acknowledge(
    space: UserSpace, request: message_pb2.AcknowledgeMessagesRequest
) -> UserDataResult | Failed | Steps:
    """Deletes the acknowledged messages, and counts failures of the first remaining one."""
    # Slices, because iterating over a repeated field ends with a costly IndexError.
    acknowledgement = Acknowledgement(
        request.user_id, request.device_id, request.epoch, request.through_seq, request.seqs[:]
    )
    return apply(space, acknowledgement, request.nacks[:])


def apply(
    space: UserSpace, acknowledgement: Acknowledgement, nacks: list[message_pb2.Nack]
) -> UserDataResult | Failed | Steps:
    """Like `acknowledge`, for a decoded request."""
    user_id, device_id = acknowledgement.user_id, acknowledgement.device_id
    refused = _refusal(space, user_id, device_id, acknowledgement.epoch)
    if refused is not None:
        return refused
    queue = OpenQueue(space, user_id, device_id)
    row, through_seq, seqs = queue.row, acknowledgement.through_seq, acknowledgement.seqs
    highest_seq = max(through_seq, *seqs, *[nack.seq for nack in nacks]) if seqs or nacks else through_seq
    # Otherwise `ack_floor` would pass messages that are queued later.
    if highest_seq >= row.next_seq:
        return Failed(Reason.SEQ_NOT_GIVEN, name=str(highest_seq))
    acknowledging = _Acknowledging(space, queue, not acknowledgement.epoch)
    count_max = min(row.live, max(through_seq - row.ack_floor, len(seqs)))
    if count_max > min(_UNPAUSED_MAX, STEP_MESSAGES_MAX):
        work_ahead = queues.work_of(row) if count_max > STEP_MESSAGES_MAX else 0
        return _in_steps(acknowledging, work_ahead, through_seq, seqs, nacks)
    acknowledging.through(through_seq)
    response = acknowledging.finish(seqs, nacks)
    for sender_id in acknowledging.receipts:
        acknowledging.send_receipts(sender_id)
    return response


def _in_steps(
    acknowledging: _Acknowledging,
    work_ahead: int,
    through_seq: int,
    seqs: list[int],
    nacks: list[message_pb2.Nack],
) -> Steps:
    """Like the end of `apply`, for a backlog that is too long to remove without pausing."""
    yield work_ahead
    while not acknowledging.through(through_seq):
        yield 0
    response = acknowledging.finish(seqs, nacks)
    for sender_id in acknowledging.receipts:
        acknowledging.send_receipts(sender_id)
        yield work.QUEUE_WORK  # also if it is not queued
    return response


def _refusal(space: UserSpace, user_id: str, device_id: str, epoch: int) -> Failed | None:
    """Returns why an acknowledgement is refused. Epoch 0 is for a device without a session, and is refused
    once it has one."""
    session = space.get(keys.session_key(user_id, device_id))
    if session is not None:
        if _epoch_of(session) != epoch:
            return Failed(Reason.SESSION_SUPERSEDED, metadata=() if epoch else (("cause", NO_EPOCH),))
    elif epoch:
        return Failed(Reason.SESSION_SUPERSEDED)
    elif not has_device(space.state, user_id, device_id):
        return Failed(Reason.DEVICE_NOT_FOUND)
    return None


def _epoch_of(session: bytes) -> int:
    return _EPOCHS.get(session) or binary.cached(
        _EPOCHS, session, session_pb2.Session.FromString(session).epoch
    )


class _Acknowledging:
    """The acknowledgements of one command."""

    __slots__ = ("_is_pull", "_needed_by", "_queue", "_space", "count", "receipts")

    def __init__(self, space: UserSpace, queue: OpenQueue, is_pull: bool) -> None:
        self._space = space
        self._queue = queue
        self._is_pull = is_pull
        self._needed_by: dict[str, str] = {}
        """`Order.needed_by` of the receipts, by sender."""
        self.count = 0
        self.receipts: dict[str, list[str]] = {}
        """The IDs of the messages that request a receipt, by sender and in order."""

    def through(self, through_seq: int) -> bool:
        """Acknowledges up to `STEP_MESSAGES_MAX` messages up to this sequence number. Returns whether those
        were all."""
        queue, row = self._queue, self._queue.row
        seq, count_max = row.ack_floor + 1, self.count + STEP_MESSAGES_MAX
        while seq <= through_seq:
            found = queues.first_from(self._space.state, queue.key, seq, row.next_seq)
            if found is None or found[0] > through_seq:
                break
            if self.count == count_max:
                queue.taken_through(found[0] - 1)
                return False
            self._acknowledge(found[0], found[1])
            seq = found[0] + 1
        queue.taken_through(through_seq)
        return True

    def finish(self, seqs: list[int], nacks: list[message_pb2.Nack]) -> UserDataResult:
        """Acknowledges single messages, counts the failures, and writes the queue."""
        queue = self._queue
        for seq in seqs:
            self.one(seq)
        # Only a failure of the first remaining message counts, so that must be known first.
        queue.settle()
        failures = dead = 0
        for nack in nacks:
            if dead_letters.is_first(queue, nack.seq):
                failures += 1
                dead += dead_letters.count_failure(self._space, queue, nack.reason)
        if self.count or failures:
            if self._is_pull:
                queue.note_pull()
            queue.close()
        response = Writer()
        response.integer(fields.AcknowledgeMessagesResponse_acknowledged, self.count)
        response.integer(fields.AcknowledgeMessagesResponse_ack_floor, queue.row.ack_floor)
        response.integer(fields.AcknowledgeMessagesResponse_dead, dead)
        return UserDataResult("acknowledge_messages", response.take())

    def send_receipts(self, sender_id: str) -> None:
        """Queues the receipts for a sender, unless they are unknown, have a full queue or block the user."""
        space, user_id, device_id = self._space, self._queue.user_id, self._queue.device_id
        message_ids = self.receipts[sender_id]
        order = Order()  # keyword arguments cost more than assignments
        order.honors_blocks, order.needed_by = True, self._needed_by[sender_id]
        for number, first in enumerate(range(0, len(message_ids), RECEIPT_MESSAGES_MAX)):
            message = plain.receipt(
                f"receipt-{space.revision}-{number}" if number else f"receipt-{space.revision}",
                (user_id, device_id),
                sender_id,
                message_ids[first : first + RECEIPT_MESSAGES_MAX],
                space.clock_ms,
                space.level >= features.MESSAGE_LIFETIME,
            )
            effect = Effect(space, "enqueue", order, message)
            # A full outbox drops the receipt instead of failing the acknowledgement.
            effect.is_optional = True
            effects.send(space, user_id, (sender_id,), effect)

    def one(self, seq: int) -> None:
        """Acknowledges one message, if it is still queued."""
        if seq > self._queue.row.ack_floor:
            encoded = self._space.get(keys.entry_key(self._queue.key, seq))
            if encoded is not None:
                self._acknowledge(seq, encoded)

    def _acknowledge(self, seq: int, encoded: bytes) -> None:
        entry = self._queue.take(seq, encoded)
        self._queue.row.acked += 1
        self.count += 1
        if entry.request_receipt:
            self._add_receipt(entry)
        # Last, because the receipt reads the body that this may delete.
        self._queue.release(entry)

    def _add_receipt(self, entry: EntryRow) -> None:
        """Collects the receipt for a message, unless its sender was erased: the ID's next owner must not get
        it."""
        state = self._space.state
        reader = Reader(queues.encoded_message(state, entry))
        message_id = reader.text(fields.Message_message_id)
        sender_id = reader.text(fields.Message_sender_id)
        device_id = reader.text(fields.Message_sender_device_id)
        if not revocations.is_erased_since(state, sender_id, entry.accept_ms, entry.revision):
            self.receipts.setdefault(sender_id, []).append(message_id)
            # An absent device keeps the receipts for its own messages, and for those without history.
            needed_by = (device_id or absence.NO_DEVICE) if entry.is_redundant else ""
            if self._needed_by.setdefault(sender_id, needed_by) != needed_by:
                self._needed_by[sender_id] = ""
