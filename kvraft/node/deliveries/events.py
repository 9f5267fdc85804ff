"""What a receiver's stream brings."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.v1 import message_pb2


@dataclass(frozen=True, slots=True)
class Attached:
    """The attachment begins."""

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

    @property
    def delivery(self) -> message_pb2.Delivery:
        return message_pb2.Delivery.FromString(self.encoded)


@dataclass
class AckConfirmed:
    """Acknowledgements are applied: of everything up to `ack_floor`, and of `seqs` above it."""

    attachment_id: int
    ack_floor: int
    seqs: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class QueueEmpty:
    """All that was queued when it was attached is delivered and acknowledged."""

    attachment_id: int


@dataclass(frozen=True, slots=True)
class Closed:
    """The attachment has ended."""

    attachment_id: int
    reason: Reason | None
    """None: it was detached."""
    message: str
    leader_id: int = 0
    """Of NOT_LEADER, if it is known."""


@dataclass(frozen=True, slots=True)
class CommandRefused:
    """A command breaks a rule: nothing of it is done, and everything else goes on."""

    attachment_id: int
    error: RequestError


StreamEvent = Attached | Delivered | AckConfirmed | QueueEmpty | Closed | CommandRefused
