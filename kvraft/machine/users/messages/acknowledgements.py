"""Acknowledgements delete messages from a device's queue; negative ones count failed deliveries.

Only the device's current session may acknowledge: its epoch fences off earlier ones. A worker's lease does
the same for each of its messages. A command applies acknowledgements, then failures, then receipts, which are
ordinary messages and may go to the same queue.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from kvraft.api import binary
from kvraft.api.limits import MESSAGE_LEASE_MS_DEFAULT
from kvraft.api.protowire import Reader, Writer
from kvraft.api.reasons import Reason
from kvraft.machine import features, fields, plain, work
from kvraft.machine.plain import Acknowledgement, Order
from kvraft.machine.results import Failed, UserDataResult
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import effects, keys, placement
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.registry import Steps, command
from kvraft.machine.users.core.rows import has_device
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import absence, bodies, dead_letters, message_leases, queue_quotas, queues
from kvraft.machine.users.queues.message_leases import NO_WORKER, Lease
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
    """Deletes the acknowledged messages, and counts the failures of the rejected ones."""
    if request.lease_revision and space.level >= features.JOB_QUEUES:
        if not has_device(space.state, request.user_id, request.device_id):
            return Failed(Reason.DEVICE_NOT_FOUND)
        return _under_lease(space, request)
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
    acknowledging = Acknowledging(space, queue, not acknowledgement.epoch)
    count_max = min(row.live, max(through_seq - row.ack_floor, len(seqs)))
    if count_max > _UNPAUSED_MAX and _removes_too_much(space, queue, through_seq):
        return Failed(Reason.BACKLOG_TOO_LARGE)
    has_many_nacks = len(nacks) > _UNPAUSED_MAX  # each rewrites its message
    if has_many_nacks or count_max > min(_UNPAUSED_MAX, STEP_MESSAGES_MAX):
        work_ahead = queues.work_of(row) if has_many_nacks or count_max > STEP_MESSAGES_MAX else 0
        return _in_steps(acknowledging, work_ahead, through_seq, seqs, nacks)
    acknowledging.through(through_seq)
    for seq in seqs:
        acknowledging.one(seq)
    for nack in nacks:
        acknowledging.fail(nack)
    response = acknowledging.finish()
    for receipt in acknowledging.receipts.values():
        acknowledging.send_receipts(receipt)
    return response


def _in_steps(
    acknowledging: Acknowledging,
    work_ahead: int,
    through_seq: int,
    seqs: list[int],
    nacks: list[message_pb2.Nack],
) -> Steps:
    """Like the end of `apply`, for a backlog that is too long to remove without pausing."""
    yield work_ahead
    while not acknowledging.through(through_seq):
        yield 0
    for seq in seqs:
        acknowledging.one(seq)
        yield 0
    for nack in nacks:
        acknowledging.fail(nack)
        yield 0
    response = acknowledging.finish()
    yield from acknowledging.send_all_receipts()
    return response


def work_under_lease(messages: int, nacks: int) -> int:
    """Returns the work that a worker's command announces. Each of its `nacks` rewrites a message."""
    return work.ahead_for_queues(messages) + (work.COMMAND_WORK_MAX if nacks > _UNPAUSED_MAX else 0)


def _under_lease(space: UserSpace, request: message_pb2.AcknowledgeMessagesRequest) -> Steps:
    """Applies a worker's results, and releases and extends its other messages."""
    seqs, nacks = request.seqs[:], request.nacks[:]
    released, extended = request.release_seqs[:], request.extend_seqs[:]
    yield work_under_lease(len(seqs) + len(released) + len(extended), len(nacks))
    acknowledging = Acknowledging(space, OpenQueue(space, request.user_id, request.device_id), True)
    revision, clock_ms = request.lease_revision, space.clock_ms
    yield from acknowledging.apply_results(revision, seqs, nacks)
    for seq in released:
        if acknowledging.holds(revision, seq):
            acknowledging.set_lease(seq, Lease(clock_ms, NO_WORKER))
    until_ms = clock_ms + (request.lease_duration.ToMilliseconds() or MESSAGE_LEASE_MS_DEFAULT)
    # A session can only have been opened after the lease expired, and it receives these messages.
    has_session = (
        bool(extended) and space.get(keys.session_key(request.user_id, request.device_id)) is not None
    )
    for seq in extended:
        if has_session:
            acknowledging.lost_seqs.append(seq)
        elif acknowledging.holds(revision, seq):
            acknowledging.set_lease(seq, Lease(until_ms, revision))
    response = message_pb2.AcknowledgeMessagesResponse.FromString(acknowledging.finish().encoded())
    response.lost_seqs.extend(acknowledging.lost_seqs)
    yield from acknowledging.send_all_receipts()
    return response


def _removes_too_much(space: UserSpace, queue: OpenQueue, through_seq: int) -> bool:
    """Returns whether the messages up to a sequence number are more than a queue without jobs can hold."""
    row = queue.row
    if through_seq <= row.ack_floor or not queue_quotas.has_large_backlog(row):
        return False
    count = size_bytes = 0
    rows = space.state.scan(*keys.entry_range(queue.key, row.ack_floor + 1, through_seq + 1))
    for _, encoded in islice(rows, queues.MESSAGES_MAX + 1):
        count, size_bytes = count + 1, size_bytes + len(encoded)
        if size_bytes > queues.BYTES_MAX:
            return True
    return count > queues.MESSAGES_MAX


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


def _is_known_to_block(space: UserSpace, sender_id: str, user_id: str) -> bool:
    """Returns whether a sender blocks a user. That of another cell blocked nobody when their device sent."""
    return placement.serves(space, sender_id) and space.get(keys.blocked_key(sender_id, user_id)) is not None


class _Receipt:
    """The messages of one sender that a command acknowledges, and that request a receipt."""

    __slots__ = ("has_silent", "is_first", "message_ids", "needed_by", "revisions", "sender_id")

    def __init__(self, sender_id: str, needed_by: str, is_first: bool) -> None:
        self.sender_id, self.needed_by, self.is_first, self.has_silent = sender_id, needed_by, is_first, False
        self.message_ids: list[str] = []
        self.revisions: dict[str, int] = {}
        """The last one in each conversation, by its name in the sender's history."""


class Acknowledging:
    """The acknowledgements of one command."""

    __slots__ = ("_dead", "_is_pull", "_queue", "_space", "count", "is_changed", "lost_seqs", "receipts")

    def __init__(self, space: UserSpace, queue: OpenQueue, is_pull: bool) -> None:
        self._space = space
        self._queue = queue
        self._is_pull = is_pull
        self.count = self._dead = 0
        self.is_changed = False
        """Whether a failure was counted, or a lease was changed."""
        self.lost_seqs: list[int] = []
        self.receipts: dict[tuple[str, bool], _Receipt] = {}
        """By sender and `_Receipt.is_first`."""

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

    def fail(self, nack: message_pb2.Nack) -> None:
        """Counts a failure. All acknowledgements must precede it."""
        space, queue = self._space, self._queue
        # A failure of the first remaining message always counts, so that must be known first.
        queue.settle()
        if dead_letters.is_first(queue, nack.seq):
            self.is_changed = True
            self._dead += dead_letters.count_failure(space, queue, nack.reason)
        elif dead_letters.counts_later(space, queue, nack):
            self.is_changed = True
            self._dead += dead_letters.count_later_failure(space, queue, nack.seq, nack.reason)

    def apply_results(
        self, lease_revision: int, seqs: list[int], nacks: list[message_pb2.Nack]
    ) -> Iterator[int]:
        """Applies a worker's results to the messages that its lease still holds, in steps."""
        for seq in seqs:
            if self.holds(lease_revision, seq):
                self.one(seq)
            yield 0
        for nack in nacks:
            if self.holds(lease_revision, nack.seq):
                self.set_lease(nack.seq, Lease(self._space.clock_ms + nack.delay.ToMilliseconds(), NO_WORKER))
                self.fail(nack)
            yield 0

    def holds(self, lease_revision: int, seq: int) -> bool:
        """Returns whether a lease is the latest of a queued message. Adds any other to `lost_seqs`."""
        lease = message_leases.find(self._space.state, self._queue.key, seq)
        if lease is not None and lease.revision == lease_revision:
            return True
        self.lost_seqs.append(seq)
        return False

    def set_lease(self, seq: int, lease: Lease) -> None:
        """Replaces the lease of a queued message."""
        message_leases.put(self._space, self._queue.key, self._queue.row, seq, lease)
        self.is_changed = True

    def finish(self) -> UserDataResult:
        """Writes the queue."""
        queue = self._queue
        queue.settle()
        if self.count or self.is_changed:
            if self._is_pull:
                queue.note_pull()
            queue.close()
        response = Writer()
        response.integer(fields.AcknowledgeMessagesResponse_acknowledged, self.count)
        response.integer(fields.AcknowledgeMessagesResponse_ack_floor, queue.row.ack_floor)
        response.integer(fields.AcknowledgeMessagesResponse_dead, self._dead)
        return UserDataResult("acknowledge_messages", response.take())

    def send_all_receipts(self) -> Iterator[int]:
        """Queues the receipts for all senders, in steps. Call it after `finish`."""
        for receipt in self.receipts.values():
            self.send_receipts(receipt)
            yield work.QUEUE_WORK  # also if it is not queued

    def send_receipts(self, receipt: _Receipt) -> None:
        """Queues the receipts for a sender, unless they are unknown, have a full queue or block the user."""
        space, user_id, device_id = self._space, self._queue.user_id, self._queue.device_id
        sender_id, message_ids = receipt.sender_id, receipt.message_ids
        order = Order()  # keyword arguments cost more than assignments
        order.honors_blocks, order.needed_by = True, receipt.needed_by
        order.first_receipt_only = receipt.is_first
        if space.level >= features.RECEIPT_MARKERS and not receipt.has_silent:
            order.conversations, order.revisions = tuple(receipt.revisions), tuple(receipt.revisions.values())
        receipt_id = f"receipt-{space.revision}-first" if receipt.is_first else f"receipt-{space.revision}"
        for number, first in enumerate(range(0, len(message_ids), RECEIPT_MESSAGES_MAX)):
            message = plain.receipt(
                f"{receipt_id}-{number}" if number else receipt_id,
                (user_id, device_id),
                sender_id,
                message_ids[first : first + RECEIPT_MESSAGES_MAX],
                space.clock_ms,
                space.level >= features.MESSAGE_LIFETIME,
            )
            effect = Effect(space, "enqueue", order, message)
            # A full outbox drops a receipt, unless it is the only one of its message.
            effect.is_optional = not receipt.is_first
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
        space, user_id = self._space, self._queue.user_id
        wanted = bodies.receipt_state(space, entry)
        if wanted == bodies.NO_RECEIPT:
            return
        reader = Reader(queues.encoded_message(space.state, entry))
        message_id = reader.text(fields.Message_message_id)
        sender_id = reader.text(fields.Message_sender_id)
        device_id = reader.text(fields.Message_sender_device_id)
        if revocations.is_erased_since(space.state, sender_id, entry.accept_ms, entry.revision):
            return
        if is_first := wanted == bodies.FIRST_RECEIPT:
            # The next member's receipt replaces one that the sender would not accept.
            if sender_id == user_id or _is_known_to_block(space, sender_id, user_id):
                return
            bodies.note_receipt(space, entry)
        # An absent device keeps the receipts for its own messages, and for those without history.
        needed_by = (device_id or absence.NO_DEVICE) if entry.is_redundant else ""
        receipt = self.receipts.get((sender_id, is_first))
        if receipt is None:
            receipt = self.receipts[sender_id, is_first] = _Receipt(sender_id, needed_by, is_first)
        receipt.message_ids.append(message_id)
        if receipt.needed_by != needed_by:
            receipt.needed_by = ""
        reader.skip(fields.Message_user_id)
        group_id = reader.text(fields.Message_group_id)
        name = "g" + group_id if group_id else "u" + user_id
        receipt.revisions[name] = max(entry.revision, receipt.revisions.get(name, 0))
        receipt.has_silent |= plain.is_silent(reader)
