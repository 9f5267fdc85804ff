"""The RPCs of the algorithm, as one-way messages. `kvraft.peers` converts them to protobuf.

Every message names its sender, its target and the sender's term ("current terms are
exchanged whenever servers communicate", 5.1).
"""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.raft.types import Entry, Fault, Fullness, Index, NodeId, SnapshotMetadata, Standing, Term


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestVote:
    """ "Invoked by candidates to gather votes" (5.2)."""

    sender: NodeId
    target: NodeId
    term: Term
    """The candidate's term. In a pre-vote, the term that it would start."""
    last_log_index: Index
    last_log_term: Term
    pre_vote: bool = False
    """Only asks whether the vote would be given (dissertation 9.6)."""
    leadership_transfer: bool = False
    """The leader requested this election, so it overrides stickiness (dissertation 4.2.3) and promises."""
    log_base: tuple[Index, Term] | None = None
    """From a fenced candidate, which sends no snapshot: the entry before the first of its log (`fenced`)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestVoteResponse:
    """The response to `RequestVote`."""

    sender: NodeId
    target: NodeId
    term: Term
    """The requested term if the vote is granted, and otherwise the voter's current term."""
    granted: bool
    pre_vote: bool = False
    is_successor: bool = True
    """False if the candidate is fenced, and this voter could not take over from it."""


@dataclass(kw_only=True)
class AppendEntries:
    """ "Invoked by leader to replicate log entries" (5.3). They are consecutive from `prev_log_index + 1`."""

    sender: NodeId
    target: NodeId
    term: Term
    prev_log_index: Index
    prev_log_term: Term
    entries: tuple[Entry, ...]
    leader_commit: Index


@dataclass(kw_only=True)
class AppendEntriesAccepted:
    """The follower's log equals the leader's up to `match_index`, durably."""

    sender: NodeId
    target: NodeId
    term: Term
    match_index: Index


@dataclass(frozen=True, slots=True, kw_only=True)
class AppendEntriesRefused:
    """The entry at `rejected_index` is not the leader's, or the leader's term is old.

    The hint is the follower's last index whose entry has at most the refused term, so that
    one probe per term is enough, in both directions (5.3, "the protocol can be optimized").
    """

    sender: NodeId
    target: NodeId
    term: Term
    rejected_index: Index
    hint_index: Index
    hint_term: Term


@dataclass(kw_only=True)
class Heartbeat:
    """Asserts leadership, and carries the commit index."""

    sender: NodeId
    target: NodeId
    term: Term
    commit_index: Index
    """The leader's commit index, capped at the follower's match index."""
    round: int
    """`Leader.round`. The response echoes it, which confirms reads (dissertation 6.4)."""
    delay_ms: int = 0
    """As in `HeartbeatResponse`. The node fills in the fields from here on."""
    disk_ms: int = 0
    fastest_disk_ms: int = 0
    """The lowest `disk_ms` among the voters."""
    lag_ms: int = 0
    """How long committed entries have waited for the leader to apply them."""


@dataclass(kw_only=True)
class HeartbeatResponse:
    """The response to `Heartbeat`. The node fills in the fields from `wall_ms` on when it sends the
    message."""

    sender: NodeId
    target: NodeId
    term: Term
    round: int
    standing: Standing = Standing.MEMBER
    promise_ms: int = 0
    """For how long after the heartbeat the sender neither votes nor campaigns (`lease`)."""
    wall_ms: int | None = None
    """The sender's wall clock, in Unix milliseconds."""
    follows_commits: bool = False
    """Whether the sender wants each new commit index at once."""
    fullness: Fullness = Fullness.ROOMY
    """The sender's free disk space."""
    fault: Fault | None = None
    delay_ms: int = 0
    """How much the sender's disk and CPU delay a write; 0 if it does not measure that."""
    disk_ms: int = 0
    """The latency of the sender's disk; 0 if it does not report that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class InstallSnapshot:
    """A complete snapshot from the leader has been received and staged (section 7)."""

    sender: NodeId
    target: NodeId
    term: Term
    snapshot: SnapshotMetadata


@dataclass(frozen=True, slots=True, kw_only=True)
class TimeoutNow:
    """ "Start an election at once" (dissertation 3.10)."""

    sender: NodeId
    target: NodeId
    term: Term


Message = (
    RequestVote
    | RequestVoteResponse
    | AppendEntries
    | AppendEntriesAccepted
    | AppendEntriesRefused
    | Heartbeat
    | HeartbeatResponse
    | InstallSnapshot
    | TimeoutNow
)
