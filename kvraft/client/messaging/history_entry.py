"""The entries of a conversation."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

from kvraft.client.messaging.message import Message
from kvraft.client.messaging.reactions import NO_REACTIONS, Reactions
from kvraft.v1 import history_pb2


@dataclass(frozen=True, slots=True)
class HistoryEntry:
    """A message or event in a conversation."""

    revision: int
    """The revision at which the message was accepted: its position in the conversation."""
    message: Message
    """The message with any edits applied. A deleted message keeps only its ID, sender and destination."""
    accept_time: datetime
    """When the message was accepted, in cluster time."""
    deleted: bool
    """Whether the message was deleted for everyone."""
    reactions: Reactions = NO_REACTIONS
    """The reactions to the message. A former member of a group sees none."""

    @property
    def time(self) -> datetime:
        """When the message was sent: its original time if it was imported, and otherwise `accept_time`."""
        return self.message.original_time or self.accept_time

    @classmethod
    def of(cls, entry: history_pb2.HistoryEntry) -> HistoryEntry:
        return cls(
            entry.revision,
            Message.of(entry.message),
            entry.accept_time.ToDatetime(UTC),
            entry.deleted,
            Reactions.of(entry.reactions),
        )
