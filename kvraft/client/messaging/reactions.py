"""The reactions to a message."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.client.header import Header
from kvraft.client.messaging.reaction_results import (  # noqa: F401 - for old pickles
    Reaction,
    ReactionCount,
    ReactionPage,
)
from kvraft.v1 import message_pb2


@dataclass(frozen=True, slots=True)
class Reactions:
    """The reactions to a message, as one user sees them."""

    counts: tuple[ReactionCount, ...] = ()
    """The 32 most frequent values, highest count first."""
    total: int = 0
    """Number of users who have reacted, with any value."""
    own_value: bytes = b""
    """The user's own reaction, or empty."""
    version: int = 0
    """Increases with every change. Ignore a state with a lower version than one that you have."""

    @classmethod
    def of(cls, message: message_pb2.Reactions) -> Reactions:
        if not message.version:
            return NO_REACTIONS
        counts = tuple(ReactionCount(each.value, each.count) for each in message.counts)
        return cls(counts, message.total, message.own_value, message.version)


NO_REACTIONS = Reactions()


@dataclass(frozen=True, slots=True)
class ReactResult:
    header: Header
    reactions: Reactions
    """The resulting reactions."""
