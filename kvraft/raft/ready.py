"""The effects that some steps have produced, and their order.

The order of effects is written here and nowhere else:

1. `messages` may leave at once.
2. `install_snapshot`, then `hard_state` and `entries`, go to stable storage as one write. (Where a
   snapshot has to wait, hard state and the messages that promise only it may go ahead.)
3. When that write is durable, `messages_after_persist` may leave, and `Persisted` (or
   `SnapshotInstalled`) is stepped. Writes complete in the order they were made; what was
   handed out while one is in flight is the next one.
4. `committed` is applied at once, in order; it never holds an entry that is not durable here.
5. `confirmed_reads` are served as soon as their index is applied, after `committed`.
6. `send_snapshots` start from the state as it is after `committed`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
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
    """Why a proposal was not taken. It is in no log and never will be."""

    NOT_LEADER = "not leader"
    TRANSFERRING = "leadership is being handed over"
    OVERLOADED = "too many uncommitted bytes"
    # Of membership changes (`membership`):
    NOTHING_COMMITTED = "the leader has not yet committed anything in its term"
    CHANGE_PENDING = "another membership change is not yet committed"
    NO_ID_LEFT = "the highest id was given already"
    NOT_A_MEMBER = "there is no such member"
    ADDRESS_TAKEN = "another member has this address"
    VOTES_ALREADY = "it votes already"
    KNOWN_ALREADY = "its id belongs to a data directory already"
    LEVEL_REACHED = "the cluster is at this feature level already"
    LEVEL_IMPOSSIBLE = "a member runs a version that cannot do the feature level"
    NOT_CAUGHT_UP = "the learner is not heard, lacks what was committed long ago, or has another state"
    STILL_HEARD = "it is heard, so its data is in use"
    NO_VOTERS = "nobody would be left who votes"
    NO_MAJORITY = "of those who would vote, no majority is heard and keeps up"


@dataclass(frozen=True, slots=True, kw_only=True)
class RoleChange:
    """Who leads, as far as this node knows, and what it is itself."""

    role: Role
    term: Term
    leader: NodeId | None


@dataclass(slots=True, kw_only=True)
class Proposed:
    """The proposal `ticket` became the entry (index, term); it may still be overwritten."""

    ticket: int
    index: Index
    term: Term


@dataclass(frozen=True, slots=True, kw_only=True)
class Refused:
    """The proposal `ticket` was not taken."""

    ticket: int
    reason: Refusal


@dataclass(slots=True, kw_only=True)
class ConfirmedRead:
    """The read `ticket` is linearizable once `index` is applied."""

    ticket: int
    index: Index


@dataclass(frozen=True, slots=True, kw_only=True)
class WrongClaim:
    """A peer said what cannot be (`claims`); nothing of it was believed."""

    peer: NodeId
    claim: str
    """Follows the peer's name in a sentence."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SendSnapshot:
    """Stream the state to `target` and step `SnapshotReported` when that has ended."""

    target: NodeId
    term: Term
    snapshot: SnapshotMetadata


@dataclass(slots=True, kw_only=True)
class Ready:
    """Everything owed since the last `Raft.take_ready()`. The module says in which order."""

    role_change: RoleChange | None = None
    hard_state: HardState | None = None
    entries: Sequence[Entry] = ()
    """To append; where the log already holds an entry at the first index, it and all that
    follow it are overwritten."""
    install_snapshot: SnapshotMetadata | None = None
    """Make the snapshot that waits beside the state the state, and drop the log before it.
    Entries of the same `Ready` follow the snapshot."""
    messages: list[Message] = field(default_factory=list)
    messages_after_persist: list[Message] = field(default_factory=list)
    committed: Sequence[Entry] = ()
    proposed: list[Proposed] = field(default_factory=list)
    refused: list[Refused] = field(default_factory=list)
    confirmed_reads: list[ConfirmedRead] = field(default_factory=list)
    failed_reads: list[int] = field(default_factory=list)
    """Tickets of reads that will not be confirmed: leadership was lost, or never held."""
    send_snapshots: list[SendSnapshot] = field(default_factory=list)
    wrong_claims: list[WrongClaim] = field(default_factory=list)
    """For people: messages that were refused."""
