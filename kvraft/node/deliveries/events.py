"""The events of a receiver's stream."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason


@dataclass(frozen=True, slots=True)
class Attached:
    """The attach request has succeeded."""

    attachment_id: int
    ack_floor: int
    next_seq: int
    device_revision: int
    skipped_through_seq: int = 0


@dataclass
class Delivered:
    """A message; sequence number 0 if it is ephemeral."""

    attachment_id: int
    seq: int
    encoded: bytes
    """The `Delivery`."""
    size_bytes: int


@dataclass
class AckConfirmed:
    """The acknowledgements of all messages up to `ack_floor`, and of `seqs` above it, are applied."""

    attachment_id: int
    ack_floor: int
    seqs: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class QueueEmpty:
    """All messages that were queued at the attach have left the queue."""

    attachment_id: int


@dataclass(frozen=True, slots=True)
class Closed:
    """The attachment has ended."""

    attachment_id: int
    reason: Reason | None
    """None: it was detached."""
    message: str
    leader_id: int = 0
    """With NOT_LEADER, the leader if it is known."""


@dataclass(frozen=True, slots=True)
class CommandRefused:
    """A command was invalid and had no effect. The attachment continues."""

    attachment_id: int
    error: RequestError


StreamEvent = Attached | Delivered | AckConfirmed | QueueEmpty | Closed | CommandRefused
