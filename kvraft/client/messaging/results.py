"""The results of message and queue calls."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum

from kvraft.client.conversion import convert
from kvraft.client.messaging.message import Delivery, Message
from kvraft.client.results import Header
from kvraft.v1 import message_pb2


class SendOutcome(StrEnum):
    """The outcome of an accepted message."""

    NOT_TOLD = "not-told"
    """The outcome is withheld so that senders cannot detect blocks. Set `for_service` to get it."""
    UNKNOWN = "unknown"
    """A value unknown to this client version."""
    QUEUED = "queued"
    SCHEDULED = "scheduled"
    BLOCKED = "blocked"
    """The message was not queued because the recipient has blocked the sender."""
    HANDED_OVER = "handed-over"
    """The ephemeral message was passed to the connected devices."""
    NOT_ONLINE = "not-online"
    """The ephemeral message was dropped because no device is connected."""
    NO_RECIPIENTS = "no-recipients"
    """The message was not queued because the group has no other device."""


_OUTCOMES = {
    message_pb2.SEND_OUTCOME_UNSPECIFIED: SendOutcome.NOT_TOLD,
    message_pb2.SEND_OUTCOME_QUEUED: SendOutcome.QUEUED,
    message_pb2.SEND_OUTCOME_SCHEDULED: SendOutcome.SCHEDULED,
    message_pb2.SEND_OUTCOME_BLOCKED: SendOutcome.BLOCKED,
    message_pb2.SEND_OUTCOME_HANDED_OVER: SendOutcome.HANDED_OVER,
    message_pb2.SEND_OUTCOME_NOT_ONLINE: SendOutcome.NOT_ONLINE,
    message_pb2.SEND_OUTCOME_NO_RECIPIENTS: SendOutcome.NO_RECIPIENTS,
}


@dataclass(frozen=True, slots=True)
class DeviceResult:
    """The result of a send for one device."""

    user_id: str
    device_id: str
    seq: int
    """Sequence number in the device's queue (0: not queued because the queue is full)."""
    queue_full: bool


@dataclass(frozen=True, slots=True)
class SendResult:
    header: Header
    """Contains the revision at which the message was accepted."""
    message_id: str
    accept_time: datetime
    """When the message was accepted, in cluster time."""
    duplicate: bool
    """Whether the send was deduplicated. If so, this is the original response."""
    outcome: SendOutcome
    """The outcome of the send; NOT_TOLD unless `for_service` was set."""
    device_results: tuple[DeviceResult, ...] | None
    """Per-device results of a direct message. Without `for_service`, only the full queues of a silent
    message, or None if there are none."""
    queued_devices: int | None
    """Number of queues that received the message; None unless `for_service` was set."""
    pending_members: int = 0
    """Group members in other cells, whom the two fields above omit; 0 unless `for_service` was set."""

    @classmethod
    def of(cls, header: Header, message_id: str, response: message_pb2.SendMessageResponse) -> SendResult:
        accepted = response.accept_time
        is_told = response.outcome != message_pb2.SEND_OUTCOME_UNSPECIFIED
        return cls(
            header,
            message_id,
            # In milliseconds, which a float holds: for every message, and twice as fast as `ToDatetime`.
            datetime.fromtimestamp(accepted.seconds + accepted.nanos / 1e9, UTC),
            response.duplicate,
            _OUTCOMES.get(response.outcome, SendOutcome.UNKNOWN),
            tuple(
                [
                    DeviceResult(each.user_id, each.device_id, each.seq, each.queue_full)
                    for each in response.device_results
                ]
            )
            if is_told or response.device_results
            else None,
            response.queued_devices if is_told else None,
            response.pending_members,
        )


@dataclass(frozen=True, slots=True)
class EditMessageResult:
    header: Header
    edit_time: datetime
    """When the message was edited, in cluster time."""


@dataclass(frozen=True, slots=True)
class DeleteMessageResult:
    header: Header
    deleted: bool
    """False if the message had already been deleted."""


@dataclass(frozen=True, slots=True)
class PullResult:
    header: Header
    deliveries: tuple[Delivery, ...]
    """The messages, in queue order."""
    more: bool
    """Whether the queue contains more messages."""


@dataclass(frozen=True, slots=True)
class AcknowledgeResult:
    header: Header
    acknowledged: int
    """Number of messages removed from the queue."""
    ack_floor: int
    """All messages up to this sequence number have been acknowledged or removed."""
    dead: int
    """Number of messages that became dead letters."""


@dataclass(frozen=True, slots=True)
class Queue:
    """Queue statistics. `next_seq - 1 = live + acked + expired + collapsed + dead + purged + skipped`."""

    user_id: str
    device_id: str
    next_seq: int
    """Sequence number of the next message."""
    ack_floor: int
    """All messages up to this sequence number have been acknowledged or removed."""
    live: int
    """Number of messages in the queue."""
    live_bytes: int
    acked: int
    expired: int
    collapsed: int
    dead: int
    purged: int
    scheduled: int
    """Number of messages waiting for their delivery time."""
    dead_letters: int
    """Number of dead letters currently stored."""
    attempts: int
    """Number of failed deliveries of the oldest message."""
    skipped: int = 0
    """Sequence numbers left out after a restore, or after the device was registered again."""
    dropped: int = 0
    """Accepted messages, receipts and events that the device did not get because its queue was full."""

    @classmethod
    def of(cls, queue: message_pb2.Queue) -> Queue:
        return convert(cls, queue)


@dataclass(frozen=True, slots=True)
class QueueResult:
    header: Header
    queue: Queue


@dataclass(frozen=True, slots=True)
class QueuePage:
    header: Header
    queues: tuple[Queue, ...]
    """The queues, grouped by user."""
    next_page_token: str
    """Token of the next page; empty on the last one."""
    unavailable_cell_ids: tuple[int, ...] = ()
    """With `allow_partial`, the cells that this page has skipped."""


@dataclass(frozen=True, slots=True)
class PurgeQueueResult:
    header: Header
    purged: int
    """Number of queued messages deleted."""
    unscheduled: int
    """Number of scheduled messages deleted."""


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """A message that could not be delivered."""

    seq: int
    """The message's original sequence number."""
    message: Message
    reason: str
    """The reason given for the last failure."""
    attempts: int
    """Number of failed deliveries."""
    dead_time: datetime
    """When the message became a dead letter, in cluster time."""

    @classmethod
    def of(cls, letter: message_pb2.DeadLetter) -> DeadLetter:
        return convert(cls, letter)


@dataclass(frozen=True, slots=True)
class DeadLetterPage:
    header: Header
    dead_letters: tuple[DeadLetter, ...]
    next_page_token: str
    """Token of the next page; empty on the last one."""


@dataclass(frozen=True, slots=True)
class RedriveResult:
    header: Header
    redriven: int
    """Number of dead letters requeued."""
    left: int
    """Number of dead letters not requeued because the queue is full."""


@dataclass(frozen=True, slots=True)
class DeleteDeadLettersResult:
    header: Header
    deleted: int
