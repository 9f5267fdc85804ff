"""The outputs of the algorithm, and the order in which the caller must perform them.

1. Send `messages` at once. They depend on nothing that a crash could lose.
2. Write `install_snapshot`, `hard_state` and `entries` atomically, in that order. A snapshot discards earlier
   entries, and no entry may be durable before its term. If the snapshot must wait, the hard state and the
   messages that depend only on it may go first, so that elections continue.
3. When that write is durable, send `messages_after_persist`, and step `Persisted` or `SnapshotInstalled`. If
   they were sent earlier, a crash could undo a vote or an acknowledgement. Writes must complete in order,
   because a later one can overwrite the entries of an earlier one.
4. Apply `committed` in order. It need not wait for the write, because its entries are already durable.
5. Serve each of `confirmed_reads` once its index is applied, or it could miss an acknowledged write.
6. Start `send_snapshots` from the state after `committed`, which is the index in their metadata.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from kvraft.raft.messages import Message
from kvraft.raft.types import Entry, HardState, Index, NodeId, SnapshotMetadata, Term


class Role(Enum):
    """The states of figure 4, with the pre-vote of dissertation 9.6."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class Refusal(Enum):
    """Why a proposal was rejected. It was not appended, so a retry is safe."""

    NOT_LEADER = "not leader"
    TRANSFERRING = "a leadership transfer is in progress"
    OVERLOADED = "too many uncommitted bytes"
    # Only for membership changes (`membership`):
    NOTHING_COMMITTED = "the leader has not committed an entry of its term"
    CHANGE_PENDING = "another membership change is not yet committed"
    NO_ID_LEFT = "node IDs are exhausted"
    NOT_A_MEMBER = "the node is not a member"
    ADDRESS_TAKEN = "another member has this address"
    ALREADY_VOTER = "the member is already a voter"
    ALREADY_REGISTERED = "the member already has a registered data directory"
    LEVEL_REACHED = "the cluster has already reached this feature level"
    LEVEL_UNSUPPORTED = "a member's version does not support the feature level"
    NOT_CAUGHT_UP = "the learner is inactive, unhealthy or lagging"
    STILL_ACTIVE = "the member is active, so it has not lost its data"
    NO_VOTERS = "the new configuration would have no voters"
    ONLY_FENCED_VOTERS = "all active voters of the new configuration would be fenced"
    NO_MAJORITY = "the new configuration would lack a majority of active, up-to-date voters"


@dataclass(frozen=True, slots=True, kw_only=True)
class RoleChange:
    """This node's new role and term, and the leader if it is known."""

    role: Role
    term: Term
    leader: NodeId | None


@dataclass(kw_only=True)
class Proposed:
    """The proposal `ticket` became the entry (index, term); it may still be overwritten."""

    ticket: int
    index: Index
    term: Term


@dataclass(frozen=True, slots=True, kw_only=True)
class Refused:
    """The proposal `ticket` was rejected."""

    ticket: int
    reason: Refusal


@dataclass(kw_only=True)
class ConfirmedRead:
    """The read `ticket` is linearizable once `index` is applied."""

    ticket: int
    index: Index


@dataclass(frozen=True, slots=True, kw_only=True)
class InvalidMessage:
    """A peer's message was invalid (`validation`), and was dropped."""

    peer: NodeId
    error: str
    """Follows the peer's name in a sentence."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SendSnapshot:
    """Stream the state to `target` and step `SnapshotReported` when that has ended."""

    target: NodeId
    term: Term
    snapshot: SnapshotMetadata


class Ready:
    """The effects since the last `Raft.take_ready()`. The module's docstring prescribes their order."""

    __slots__ = (
        "committed",
        "confirmed_reads",
        "entries",
        "failed_reads",
        "hard_state",
        "install_snapshot",
        "invalid_messages",
        "messages",
        "messages_after_persist",
        "proposed",
        "refused",
        "role_change",
        "send_snapshots",
    )

    def __init__(self) -> None:
        self.role_change: RoleChange | None = None
        self.hard_state: HardState | None = None
        self.entries: tuple[Entry, ...] = ()
        """Consecutive entries to append. They replace any stored entries from their first index on."""
        self.install_snapshot: SnapshotMetadata | None = None
        """The staged snapshot that must replace the state and the log. `entries` follow it."""
        self.messages: list[Message] = []
        self.messages_after_persist: list[Message] = []
        self.committed: tuple[Entry, ...] = ()
        self.proposed: list[Proposed] = []
        self.refused: list[Refused] = []
        self.confirmed_reads: list[ConfirmedRead] = []
        self.failed_reads: list[int] = []
        """Tickets of reads that will not be confirmed, because this node does not lead or has too many."""
        self.send_snapshots: list[SendSnapshot] = []
        self.invalid_messages: list[InvalidMessage] = []
        """Dropped messages, for logs and alarms."""
