"""What a node knows only because of its role: each role's data lives and dies with the role, so
that leader data cannot exist on a follower."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import ClassVar

from kvraft.raft.progress import LONG_AGO_MS, Progress
from kvraft.raft.ready import Role
from kvraft.raft.thrift import Thrift
from kvraft.raft.types import Index, NodeId


@dataclass(slots=True, kw_only=True)
class Follower:
    """ "Followers are passive: they issue no requests on their own" (5.1)."""

    name: ClassVar = Role.FOLLOWER
    leader: NodeId | None
    last_contact_ms: int = LONG_AGO_MS
    """When the leader was last heard; within an election timeout of it, votes are refused."""


@dataclass(slots=True, kw_only=True)
class PreCandidate:
    """Asks whether an election could be won, without disturbing anybody (dissertation 9.6)."""

    name: ClassVar = Role.PRE_CANDIDATE
    granted: set[NodeId]
    refused: set[NodeId] = field(default_factory=set)


@dataclass(slots=True, kw_only=True)
class Candidate:
    """Has voted for itself and asks the others. Its own vote counts once it is durable."""

    name: ClassVar = Role.CANDIDATE
    granted: set[NodeId] = field(default_factory=set)
    refused: set[NodeId] = field(default_factory=set)


@dataclass(slots=True, kw_only=True)
class PendingRound:
    """Reads that are confirmed once a majority has answered heartbeat round `round`."""

    round: int
    index: Index
    tickets: list[int]


@dataclass(slots=True, kw_only=True)
class Transfer:
    """Leadership is being handed over (dissertation 3.10); no proposals are taken meanwhile."""

    target: NodeId
    deadline_ms: int


@dataclass(slots=True, kw_only=True)
class Leader:
    """ "Volatile state on leaders (reinitialized after election)", and what reads need."""

    name: ClassVar = Role.LEADER
    progress: dict[NodeId, Progress]
    term_start: Index
    """The index of the no-op that began this term; reads wait until it is committed."""
    heartbeat_due_ms: int
    quorum_check_due_ms: int
    checked_index: Index
    """What was committed at the last check of the majority, at least `term_start`."""
    settled_index: Index
    """And at the one before: for an election timeout at least. Who does not hold it does not keep up."""
    entries_thrift: Thrift
    rounds_thrift: Thrift
    uncommitted_bytes: int = 0
    """Of the entries of this term that are not yet handed over for applying."""
    round: int = 0
    """Rises with each round of heartbeats and never repeats within a term."""
    new_reads: list[int] = field(default_factory=list)
    """Tickets for which no round was sent yet."""
    pending_rounds: deque[PendingRound] = field(default_factory=deque)
    round_starts: deque[int] = field(default_factory=lambda: deque(maxlen=256))
    """With lease reads: when the latest rounds began on the boot clock, newest first."""
    transfer: Transfer | None = None
    has_sent_timeout_now: bool = False
    """Revokes the lease for the rest of the term: TimeoutNow can still arrive after an aborted transfer."""
    stalled_since_ms: int | None = None
    """Since when the own disk has not confirmed what it was given; None while it keeps up."""


RoleState = Follower | PreCandidate | Candidate | Leader
