"""The results of `Admin.lookup_message` and `Admin.undelivered_messages`."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum

from kvraft.client.conversion import convert
from kvraft.client.header import Header
from kvraft.v1 import admin_pb2


class MessageOutcome(StrEnum):
    """What happened to a message for one device."""

    UNKNOWN = "unknown"
    NOT_FOUND = "not-found"
    ACKNOWLEDGED = "acknowledged"
    QUEUED = "queued"
    SCHEDULED = "scheduled"
    IN_TRANSIT = "in-transit"
    DEAD_LETTER = "dead-letter"
    DEAD_LETTER_DELETED = "dead-letter-deleted"
    BLOCKED = "blocked"
    QUEUE_FULL = "queue-full"
    EXPIRED = "expired"
    DISAPPEARED = "disappeared"
    DELETED = "deleted"
    CANCELED = "canceled"
    REPLACED = "replaced"
    PURGED = "purged"
    CLEARED = "cleared"
    NOT_MEMBER = "not-member"
    REGISTERED_LATER = "registered-later"
    DEVICE_REMOVED = "device-removed"

    @classmethod
    def of(cls, number: int) -> MessageOutcome:
        return _OUTCOMES.get(number, cls.UNKNOWN)

    @property
    def description(self) -> str:
        """A sentence for an operator."""
        return _DESCRIPTIONS[self]


_OUTCOMES = {admin_pb2.MessageOutcome.Value(f"MESSAGE_OUTCOME_{each.name}"): each for each in MessageOutcome}
_ABSENT = (
    "The device has been absent, and gets messages with history by synchronizing, which leaves no record."
)
_DESCRIPTIONS = {
    MessageOutcome.UNKNOWN: "It is not in the queue, and the records do not show why.",
    MessageOutcome.NOT_FOUND: "There is no record of it.",
    MessageOutcome.ACKNOWLEDGED: "The device received and acknowledged it.",
    MessageOutcome.QUEUED: "It waits for the device to acknowledge it.",
    MessageOutcome.SCHEDULED: "It is not due yet.",
    MessageOutcome.IN_TRANSIT: "It is on its way from the group's cell to the user's.",
    MessageOutcome.DEAD_LETTER: "Its delivery failed repeatedly, and it is now a dead letter.",
    MessageOutcome.DEAD_LETTER_DELETED: "It became a dead letter, which has expired or was deleted.",
    MessageOutcome.BLOCKED: "It was dropped because the user blocked the sender at that time.",
    MessageOutcome.QUEUE_FULL: "It skipped the device because the queue, or the sender's share, was full.",
    MessageOutcome.EXPIRED: "It expired before the device acknowledged it.",
    MessageOutcome.DISAPPEARED: "It disappeared before the device acknowledged it.",
    MessageOutcome.DELETED: "It was deleted for everyone before the device acknowledged it.",
    MessageOutcome.CANCELED: "Before it was due, it was deleted, or its sender or the user left.",
    MessageOutcome.REPLACED: "A message with the same collapse key replaced it.",
    MessageOutcome.PURGED: "The queue was purged before the device acknowledged it.",
    MessageOutcome.CLEARED: "The user cleared the conversation before the device acknowledged it.",
    MessageOutcome.NOT_MEMBER: "The user was not a member of the group when it was sent.",
    MessageOutcome.REGISTERED_LATER: (
        "The device was registered, or removed and registered again, after it was sent."
    ),
    MessageOutcome.DEVICE_REMOVED: "The device was removed afterwards, with its queue and its records.",
}


@dataclass(frozen=True, slots=True)
class DeviceOutcome:
    """What happened to a message for one device."""

    device_id: str
    outcome: MessageOutcome
    time: datetime | None
    """When it happened, if that is recorded; for a scheduled message, when it is due."""
    seq: int
    """The sequence number of a queued message or a dead letter."""
    attempts: int
    """The failed deliveries of a queued message or a dead letter."""
    connected: bool
    """Whether the device has a session now."""
    queue_full: bool
    """Whether its queue is full for this sender now."""
    absent: bool = False
    """Whether the outcome is unknown because the device has been absent since the send."""

    @classmethod
    def of(cls, message: admin_pb2.DeviceOutcome) -> DeviceOutcome:
        return convert(cls, message)

    @property
    def description(self) -> str:
        """The outcome and what else explains it, for an operator."""
        sentences = [_ABSENT if self.absent else self.outcome.description]
        if self.attempts:
            sentences.append(f"Failed deliveries: {self.attempts}.")
        if self.outcome is MessageOutcome.QUEUED:
            sentences.append(f"The device is {'connected' if self.connected else 'offline'}.")
        if self.queue_full:
            sentences.append("The queue is full for this sender now.")
        return " ".join(sentences)


@dataclass(frozen=True, slots=True)
class MessageLookup:
    """The result of `Admin.lookup_message`."""

    header: Header
    found: bool
    revision: int
    accept_time: datetime | None
    deliver_time: datetime | None
    """When a scheduled message is or was due."""
    deleted: bool
    """Whether it is known to have been deleted for everyone."""
    muted: bool
    """Whether the user has muted the conversation now."""
    since_time: datetime
    """Every message that was accepted after this time is found."""
    devices: tuple[DeviceOutcome, ...]

    @classmethod
    def of(cls, response: admin_pb2.LookupMessageResponse) -> MessageLookup:
        return convert(
            cls, response, accept_time=response.accept_time.ToDatetime(UTC) if response.found else None
        )

    @property
    def description(self) -> str:
        """What applies to all devices, for an operator."""
        if self.accept_time is None:
            return (
                f"No such message was accepted since {_text(self.since_time)}. It is older, its send was "
                "refused (for example with QUEUE_FULL) or never arrived, it was ephemeral, or it has another "
                "sender or group."
            )
        sentences = [f"Accepted at {_text(self.accept_time)}, revision {self.revision}."]
        if self.deliver_time is not None:
            sentences.append(f"Scheduled for {_text(self.deliver_time)}.")
        if self.deleted:
            sentences.append("Deleted for everyone.")
        if self.muted:
            sentences.append("The user has muted the conversation, so it causes no alerts.")
        return " ".join(sentences)


@dataclass(frozen=True, slots=True)
class UndeliveredMessages:
    """The result of `Admin.undelivered_messages`."""

    header: Header
    outcomes: tuple[DeviceOutcome, ...]
    """Newest first. Only the device, outcome and time are set."""


def _text(time: datetime) -> str:
    return time.isoformat(timespec="seconds")
