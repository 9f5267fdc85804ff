"""One attached device: the leader's record of its queue position and flow-control window."""

from __future__ import annotations

from bisect import insort
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from kvraft.api.limits import QUEUE_MESSAGES_MAX
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.machine.users.core import keys
from kvraft.machine.users.history import conversations
from kvraft.machine.users.queues import queues
from kvraft.machine.users.queues.queue_rows import EntryRow, QueueRow, decode_entry
from kvraft.node.core import Proposer
from kvraft.node.deliveries.events import AckConfirmed, Delivered, QueueEmpty, StreamEvent

NACKED_MAX = 1_000
"""With this many messages awaiting a delayed redelivery, no further ones are sent. They are outside the
window, so nothing else limits them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AttachOrder:
    """The parameters of an attach request."""

    attachment_id: int
    user_id: str
    device_id: str
    epoch: int
    window_messages: int
    window_bytes: int
    fail_on_disconnect: bool = False
    """Whether an attachment that breaks off counts as a failed delivery."""
    fail_on_takeover: bool = False
    """Whether one that another receiver replaces does too."""
    fail_on_detach: bool = False
    """Whether a detach does too. Libraries detach when an exception ends the loop of a worker."""
    wants_confirmations: bool = True
    """Whether applied acknowledgements cause `AckConfirmed`."""
    wants_reactions: bool = False
    own_writes: list[object] | None = None
    """The keys of the writes that a device's connection has carried (`rpc.devices.own_writes`)."""
    may_advance: bool = False


@dataclass(frozen=True, slots=True)
class Nack:
    """A negative acknowledgement: the receiver could not handle a message."""

    seq: int
    delay_ms: int
    reason: str
    always_count: bool = False


class Ending(NamedTuple):
    """Why an attachment ends. Without a reason, it was detached."""

    reason: Reason | None
    message: str
    leader_id: int = 0
    failed: bool = False
    """Whether a message may have crashed the receiver. With `fail_on_disconnect`, the oldest unanswered one
    then counts as a failed delivery."""


class InFlight:
    """A message that has been queued for the receiver, and whose acknowledgement is not yet applied."""

    __slots__ = ("is_answered", "size_bytes")

    def __init__(self, size_bytes: int) -> None:
        self.size_bytes = size_bytes
        self.is_answered = False
        """Whether the receiver has acknowledged or rejected it, although that is not yet applied."""


class Outlet(Protocol):
    """A `DeliveryStream` as its attachments use it."""

    connection: str
    attachments: dict[int, Attachment]
    was_interrupted: bool

    @property
    def is_full(self) -> bool: ...

    @property
    def is_empty(self) -> bool: ...

    def queue(self, event: StreamEvent) -> None: ...

    def queue_unless_last(self, event: Delivered) -> None: ...

    def oldest_unanswered(self, attachment: Attachment) -> int | None: ...

    def mark(self, attachment: Attachment) -> None: ...

    def forget(self, attachment: Attachment) -> None: ...


class Attachment:
    """One device's queue position and window."""

    __slots__ = (
        "_queue_key",
        "_replica",
        "ack_floor",
        "again",
        "complete_from",
        "delayed",
        "delivered_seq",
        "device",
        "empty_seq",
        "ending",
        "gone",
        "in_flight",
        "in_flight_bytes",
        "is_detaching",
        "order",
        "position",
        "redelivered_seq",
        "shard",
        "skipped_through_seq",
        "stream",
        "unconfirmed",
    )

    def __init__(self, replica: Proposer, stream: Outlet, order: AttachOrder, row: QueueRow) -> None:
        self._replica = replica
        self.stream = stream
        self.order = order
        self.device = order.user_id, order.device_id
        self.shard = shard_of(order.user_id)
        self._queue_key = keys.queue_key(order.user_id, order.device_id)
        self.ack_floor = row.ack_floor
        """All messages up to this one had left the queue at the last `settle`."""
        self.position = row.ack_floor
        """All messages up to this one have been sent once or have left the queue."""
        self.delivered_seq = row.ack_floor
        """The highest sequence number that this attachment has sent."""
        self.skipped_through_seq = row.skipped_through_seq
        """Numbers up to this one may have been delivered before a restore, so they may be acknowledged."""
        self.redelivered_seq = 0
        """The highest sequence number that an earlier attachment is known to have sent."""
        self.empty_seq: int | None = row.next_seq - 1
        """The last message that was queued at the attach, or None once `QueueEmpty` has been sent."""
        self.gone = _gone(row)
        """How many messages had left the queue at the last `settle`."""
        self.in_flight: dict[int, InFlight] = {}
        self.in_flight_bytes = 0
        self.again: list[int] = []
        """Rejected messages that are due for redelivery before any later one, in ascending order."""
        self.delayed: dict[int, int] = {}
        """Rejected messages with a delay, and when each is due."""
        self.unconfirmed = 0
        """Commands with acknowledgements that are not yet applied."""
        self.is_detaching = False
        self.ending: Ending | None = None
        """Why it has ended, until a job of the hub removes it. It counts as detaching meanwhile."""
        self.complete_from = 0
        """While the device is watching, it has been sent every change after this revision."""

    def has_room(self, size_bytes: int) -> bool:
        """Returns whether the window allows a message of this size. An empty window allows any size, or a
        large message would block its queue forever."""
        if not self.in_flight:
            return len(self.delayed) < NACKED_MAX
        return (
            len(self.in_flight) < self.order.window_messages
            and self.in_flight_bytes + size_bytes <= self.order.window_bytes
            and len(self.delayed) < NACKED_MAX
        )

    def queued(self, seq: int, size_bytes: int) -> None:
        """Adds a message to the window."""
        self.in_flight[seq] = InFlight(size_bytes)
        self.in_flight_bytes += size_bytes
        if seq > self.delivered_seq + 1:  # messages have left the queue unsent
            self.note_gap()
        self.delivered_seq = max(self.delivered_seq, seq)

    def note_gap(self) -> None:
        """Records that the device may lack a change, so that its present cursor must not be advanced."""
        self.complete_from = self._replica.machine.revision

    def has_sent_all(self) -> bool:
        """Returns whether no message or event waits, so that a response would follow them all."""
        row = queues.find_by_key(self._replica.state, self._queue_key)
        return self.stream.is_empty and self.delivered_seq == row.next_seq - 1

    def ended(self, seq: int) -> None:
        """Removes a message from the window, because it has left the queue or must be redelivered."""
        self.in_flight_bytes -= self.in_flight.pop(seq).size_bytes

    def deliver_again(self, seq: int) -> None:
        """Makes a rejected message due for redelivery."""
        self.delayed.pop(seq, None)
        if seq not in self.again:
            insort(self.again, seq)

    def is_open(self, seq: int) -> bool:
        """Returns whether some message up to `seq` is still to be delivered or acknowledged."""
        if self.position < seq:
            return True
        return any(
            number <= seq for numbers in (self.in_flight, self.again, self.delayed) for number in numbers
        )

    # --- its queue ------------------------------------------------------------------------------

    def fill(self) -> None:
        """Sends as many messages as the window and the stream allow, redeliveries first. Raises
        StorageError."""
        if self.is_detaching:
            return
        row = self.settle()
        if not (self._deliver_again(row) and self._deliver_next(row)):
            # The stream is full, so this attachment continues after the others have had their turn.
            self.stream.mark(self)
        self._notify_if_empty()

    def settle(self) -> QueueRow:
        """Drops the tracked messages that have left the queue, and returns the queue's row. Raises
        StorageError."""
        row = queues.find_by_key(self._replica.state, self._queue_key)
        missing = _gone(row) - self.gone
        if not missing:
            return row
        self.gone += missing
        self.ack_floor = row.ack_floor
        self.position = max(self.position, row.ack_floor)
        # The ack floor usually accounts for all of them, which saves a lookup for each message.
        if self._forget(is_probed=False) != missing:
            self._forget(is_probed=True)  # some left the queue out of order
        return row

    def _forget(self, is_probed: bool) -> int:
        """Drops the messages that have left the queue, and returns their number."""
        count = 0
        for seq in list(self.in_flight):
            if self._is_gone(seq, is_probed):
                self.ended(seq)
                count += 1
        for seq in list(self.delayed):
            if self._is_gone(seq, is_probed):
                del self.delayed[seq]
                count += 1
        for seq in list(self.again):
            if self._is_gone(seq, is_probed):
                self.again.remove(seq)
                count += 1
        return count

    def _is_gone(self, seq: int, is_probed: bool) -> bool:
        """Looks up the message's row if `is_probed`, and otherwise only compares with the ack floor."""
        if is_probed:
            return self._replica.state.get(keys.entry_key(self._queue_key, seq)) is None
        return seq <= self.ack_floor

    def _deliver_again(self, row: QueueRow) -> bool:
        """Redelivers rejected messages while the window allows. Returns False if the stream is full."""
        replica = self._replica
        while self.again:
            seq = self.again[0]
            encoded = replica.state.get(keys.entry_key(self._queue_key, seq))
            entry = None if encoded is None else decode_entry(encoded)
            if entry is not None and entry.expire_ms > replica.machine.clock_ms:
                if not self.has_room(entry.size_bytes):
                    return True
                if self.stream.is_full:
                    return False
                self._deliver(row, seq, entry, redelivered=True)
            self.again.pop(0)
        return True

    def _deliver_next(self, row: QueueRow) -> bool:
        """Delivers new messages while the window allows, unless a redelivery must go first. Returns False if
        the stream is full."""
        replica = self._replica
        last_seq = row.next_seq - 1
        if self.again or self.position >= last_seq or not self.has_room(0):
            return True
        state, clock_ms = replica.state, replica.machine.clock_ms
        seq = max(self.position, row.ack_floor)
        while seq < last_seq:
            found = queues.first_from(state, self._queue_key, seq + 1, row.next_seq)
            if found is None:
                break
            seq, entry = found[0], decode_entry(found[1])
            if entry.expire_ms <= clock_ms:  # expired, but not yet deleted
                continue
            if not self.has_room(entry.size_bytes):
                return True
            if self.stream.is_full:
                return False
            self._deliver(row, seq, entry, redelivered=seq <= self.redelivered_seq)
            self.position = seq
        self._skip_to_end(row, last_seq)
        return True

    def _skip_to_end(self, row: QueueRow, last_seq: int) -> None:
        """Reports that the queue's last messages are gone. A later message would reveal the gap, but the
        receiver may have acknowledged these on an earlier attachment and be waiting for confirmation."""
        if self.position < last_seq and (gone := _issued_after(row, self.position)):
            self.stream.queue(AckConfirmed(self.order.attachment_id, row.ack_floor, gone))
        self.position = last_seq

    def _deliver(self, row: QueueRow, seq: int, entry: EntryRow, redelivered: bool) -> None:
        """Encodes a message with its conversation's unread count, and adds it to the window and the
        stream."""
        state = self._replica.state
        message = queues.encoded_message(state, entry)
        encoded = queues.encoded_delivery(row, seq, entry, message, redelivered)
        encoded += conversations.encoded_unread(state, self.device[0], message)
        self.queued(seq, entry.size_bytes)
        self.stream.queue(Delivered(self.order.attachment_id, seq, encoded, entry.size_bytes))

    def _notify_if_empty(self) -> None:
        """Sends `QueueEmpty` once, when all messages that were queued at the attach are gone."""
        last_seq = self.empty_seq
        if last_seq is None or self.is_open(last_seq):
            return
        self.empty_seq = None
        self.stream.queue(QueueEmpty(self.order.attachment_id))


def _issued_after(row: QueueRow, seq: int) -> tuple[int, ...]:
    """Returns the latest sequence numbers above `seq`, without the range that the queue skipped. Apart
    from jobs, a queue never held more than `QUEUE_MESSAGES_MAX` at once, which bounds the result."""
    before = range(seq + 1, row.skipped_after_seq + 1)
    after = range(max(seq, row.skipped_through_seq) + 1, row.next_seq)
    return (*before[-QUEUE_MESSAGES_MAX:], *after[-QUEUE_MESSAGES_MAX:])[-QUEUE_MESSAGES_MAX:]


def _gone(row: QueueRow) -> int:
    """Returns how many messages have left the queue."""
    return row.next_seq - 1 - row.live
