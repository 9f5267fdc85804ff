"""The volatile state of each role. A role change replaces the object, so none of it outlives the role."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from kvraft.raft.progress import LONG_AGO_MS, Progress
from kvraft.raft.ready import Role
from kvraft.raft.thrifty import Thrift
from kvraft.raft.types import Index, NodeId


@dataclass(kw_only=True)
class Follower:
    """ "Followers are passive: they issue no requests on their own" (5.1)."""

    name = Role.FOLLOWER
    leader: NodeId | None
    last_contact_ms: int = LONG_AGO_MS
    """When the leader's last message arrived. Vote requests are ignored for an election timeout after it."""


@dataclass(slots=True, kw_only=True)
class PreCandidate:
    """Collects pre-votes, without changing any term (dissertation 9.6). `granted` is less than a quorum,
    unless it lacks a successor."""

    name = Role.PRE_CANDIDATE
    granted: set[NodeId]
    refused: set[NodeId] = field(default_factory=set)
    candidacy: Candidate | None = None
    """Its election of the current term, which has timed out but can still be won (`election`)."""
    lacks_successor: bool = False
    """Whether this node is fenced, and no voter in `granted` could take over from it (`fenced`)."""


@dataclass(slots=True, kw_only=True)
class Candidate:
    """Has voted for itself, and collects votes. `granted` is less than a quorum, and includes its own vote
    only once that is durable."""

    name = Role.CANDIDATE
    granted: set[NodeId] = field(default_factory=set)
    refused: set[NodeId] = field(default_factory=set)
    requested_ms: int = LONG_AGO_MS
    """When its own vote became durable, and its first requests were sent."""


@dataclass(kw_only=True)
class PendingRound:
    """Reads that get the read index `index` once a majority acknowledges `round`. All arrived before it
    began."""

    round: int
    index: Index
    tickets: list[int]


@dataclass(slots=True, kw_only=True)
class Transfer:
    """A leadership transfer to another voter (dissertation 3.10). Proposals are rejected meanwhile, so that
    the target can catch up."""

    target: NodeId
    began_ms: int


@dataclass(kw_only=True)
class Leader:
    """ "Volatile state on leaders (reinitialized after election)", and the pending reads.

    Invariants:

    - The leader's term and vote are durable, so its messages need not wait for the disk.
    - `progress` has exactly the other members of the latest configuration.
    - `term_start <= settled_index <= checked_index`.
    - A pending round's index is between `term_start` and the commit index.
    """

    name = Role.LEADER
    progress: dict[NodeId, Progress]
    term_start: Index
    """The index of the no-op that began this term; reads wait until it is committed."""
    heartbeat_due_ms: int
    quorum_check_due_ms: int
    checked_index: Index
    """The commit index at `checked_ms`, and at least `term_start`."""
    checked_ms: int
    """The time of a recent quorum check. On slow disks, not every check counts."""
    settled_index: Index
    """The previous `checked_index`. A follower that lacks this entry counts as lagging."""
    entries_thrift: Thrift
    """Selects the followers whose AppendEntries are deferred (`thrifty`)."""
    rounds_thrift: Thrift
    """Selects the followers that the heartbeat round of a read skips."""
    uncommitted_bytes: int = 0
    """The size of this term's entries that have not appeared in `Ready.committed`."""
    round: int = 0
    """The number of the latest heartbeat round. It only increases within a term."""
    new_reads: list[int] = field(default_factory=list)
    """Tickets for which no round was sent yet."""
    pending_rounds: deque[PendingRound] = field(default_factory=deque)
    round_starts: deque[int] = field(default_factory=lambda: deque(maxlen=256))
    """With lease reads: when the latest rounds began on the boot clock, newest first."""
    transfer: Transfer | None = None
    has_sent_timeout_now: bool = False
    """Revokes the lease for the rest of the term: TimeoutNow can still arrive after an aborted transfer."""
    outrun_since_ms: int | None = None
    """Since when its write in flight has been committed by the followers alone; None if it is not."""


RoleState = Follower | PreCandidate | Candidate | Leader
