"""What can happen to a node. `Raft.step(event, now_ms)` takes one of these at a time."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from kvraft.raft.configuration import UNKNOWN_BUILD, Build
from kvraft.raft.messages import Message
from kvraft.raft.progress import LONG_AGO_MS
from kvraft.raft.types import HardState, Index, NodeId, Term


@dataclass(frozen=True, slots=True)
class TimePassed:
    """Nothing happened, but `Raft.deadline_ms` has come."""


@dataclass(slots=True)
class Received:
    """A message arrived."""

    message: Message


@dataclass(slots=True, kw_only=True)
class Propose:
    """Please replicate this command. `Ready.proposed` or `Ready.refused` names the ticket."""

    ticket: int
    data: bytes


@dataclass(slots=True, kw_only=True)
class RequestRead:
    """Which index must be applied for a linearizable read? `Ready.confirmed_reads` or
    `Ready.failed_reads` names the ticket. A ticket is never used twice."""

    ticket: int


@dataclass(slots=True, kw_only=True)
class Persisted:
    """One write of the log is durable: everything of the `Ready`s it was made of.

    The last entry is named with its term, so that a late completion of entries that were
    overwritten meanwhile is never counted.
    """

    hard_state: HardState | None = None
    """The hard state of that write, if it had one."""
    last_index: Index | None = None
    """The last entry of that write, if it had any."""
    last_term: Term | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotInstalled:
    """The snapshot of `Ready.install_snapshot` is the state now, durably."""

    index: Index


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotReported:
    """The transfer of `Ready.send_snapshots` to this follower ended."""

    target: NodeId
    succeeded: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Compacted:
    """The log no longer holds entries up to and with this index."""

    index: Index


@dataclass(frozen=True, slots=True, kw_only=True)
class Unreachable:
    """The connection to this peer broke; what was in flight may be lost. Most of the time its process has
    ended."""

    peer: NodeId


@dataclass(slots=True, kw_only=True)
class CommitWanted:
    """This peer waits for the current log to commit, for its clients' commands or a read. Send it the commit
    index at once, not with the next entries or heartbeat."""

    peer: NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class TransferLeadership:
    """Hand leadership to this voter, or to the most up-to-date one (dissertation 3.10)."""

    target: NodeId | None = None


@dataclass(frozen=True, slots=True)
class StateDiverged:
    """A majority holds another state than this node at the same index (`Standing.DIVERGED`)."""


# --- membership ---------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class AddLearner:
    """A new node joins. It gets the next id (`Configuration.last_id` of the entry that was proposed)."""

    client_address: str
    peer_address: str
    labels: Mapping[str, str] = field(default_factory=dict)
    is_standby: bool = False
    """Whether it stays a learner until it is promoted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Recognise:
    """A member was heard for the first time, or with another program: its id belongs to this data directory
    from now on, and it can do what this program can."""

    node_id: NodeId
    incarnation: int
    build: Build = UNKNOWN_BUILD
    origin: str = ""
    """Becomes that of a cluster that has no feature level yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Promote:
    """A learner votes from now on."""

    node_id: NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class Reseed:
    """A member has lost its data: it may come with another directory. It does not vote until it has caught
    up, so that it need not remember how it has voted."""

    node_id: NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class Remove:
    """A member leaves for ever; also the leader itself."""

    node_id: NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class Describe:
    """A member is reached elsewhere, or labelled otherwise."""

    node_id: NodeId
    client_address: str
    peer_address: str
    labels: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class RaiseLevel:
    """The cluster is at this feature level from now on."""

    level: int


MembershipChange = AddLearner | Recognise | Promote | Reseed | Remove | Describe | RaiseLevel


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeMembership:
    """Please change who belongs to the cluster (dissertation 4). `Ready.proposed` or `Ready.refused` names
    the ticket; the change is complete when its entry is committed."""

    ticket: int
    change: MembershipChange
    heard_after_ms: int = LONG_AGO_MS
    """Voters that were not heard after this moment count as down, beside those that were not heard for an
    election timeout: one may have died just now."""


Event = (
    TimePassed
    | Received
    | Propose
    | ChangeMembership
    | RequestRead
    | Persisted
    | SnapshotInstalled
    | SnapshotReported
    | StateDiverged
    | Compacted
    | Unreachable
    | CommitWanted
    | TransferLeadership
)
