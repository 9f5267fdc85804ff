"""The inputs of the algorithm. `Raft.step(event, now_ms)` takes one at a time."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from kvraft.raft.configuration import UNKNOWN_BUILD, Build
from kvraft.raft.messages import Message
from kvraft.raft.progress import LONG_AGO_MS
from kvraft.raft.types import HardState, Index, NodeId, Standing, Term


@dataclass(frozen=True, slots=True)
class TimePassed:
    """`Raft.deadline_ms` has been reached."""


@dataclass
class Received:
    """A message arrived."""

    message: Message


@dataclass(kw_only=True)
class Propose:
    """A request to replicate a command. Its ticket appears once, in `Ready.proposed` or `Ready.refused`."""

    ticket: int
    data: bytes


@dataclass(kw_only=True)
class RequestRead:
    """A request for a read index. Its ticket must be unique, and appears once, in `Ready.confirmed_reads` or
    `Ready.failed_reads`."""

    ticket: int


@dataclass(kw_only=True)
class Persisted:
    """A log write is durable, including every `Ready` that was merged into it.

    It identifies the last entry by index and term, so that a late completion never counts for the entries
    that have overwritten it.
    """

    hard_state: HardState | None = None
    """The hard state of that write, if it had one."""
    last_index: Index | None = None
    """The last entry of that write, if it had any."""
    last_term: Term | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotInstalled:
    """The snapshot of `Ready.install_snapshot` is durable and has replaced the state."""

    index: Index


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotReported:
    """The transfer of `Ready.send_snapshots` to this follower ended."""

    target: NodeId
    succeeded: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Compacted:
    """Stable storage has discarded the entries up to and including this index."""

    index: Index


@dataclass(frozen=True, slots=True, kw_only=True)
class Unreachable:
    """The connection to this peer broke, usually because its process exited. Messages in flight may be
    lost."""

    peer: NodeId


@dataclass(kw_only=True)
class CommitWanted:
    """This peer waits for the current log to commit, for its clients' commands or a read. Send it the commit
    index at once, not with the next entries or heartbeat."""

    peer: NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class TransferLeadership:
    """A request to transfer leadership to this voter, or to the most up-to-date one (dissertation 3.10)."""

    target: NodeId | None = None


@dataclass(frozen=True, slots=True)
class StateDiverged:
    """This node's state differs from a majority's at the same index, or is damaged."""

    standing: Standing = Standing.DIVERGED


@dataclass(frozen=True, slots=True)
class SuspensionEnded:
    """This node's state may be used again, after `Standing.SUSPENDED`."""


# --- membership ---------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class AddLearner:
    """Adds a learner with the next ID, which is the `last_id` of the resulting configuration."""

    client_address: str
    peer_address: str
    labels: Mapping[str, str] = field(default_factory=dict)
    is_standby: bool = False
    """Whether it stays a learner until it is promoted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Register:
    """Records a member's incarnation and build, after its first connection or a change of version."""

    node_id: NodeId
    incarnation: int
    build: Build = UNKNOWN_BUILD
    origin: str = ""
    """Becomes `Configuration.origin` if the cluster has no feature level yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Promote:
    """Makes a learner a voter."""

    node_id: NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class Reseed:
    """Lets a member that has lost its data return with a new directory. It becomes a learner, because it has
    forgotten its vote and the entries that it acknowledged."""

    node_id: NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class Remove:
    """Removes a member permanently. It may be the leader."""

    node_id: NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class Describe:
    """Replaces a member's addresses and labels."""

    node_id: NodeId
    client_address: str
    peer_address: str
    labels: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class RaiseLevel:
    """Raises the cluster's feature level."""

    level: int


MembershipChange = AddLearner | Register | Promote | Reseed | Remove | Describe | RaiseLevel


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeMembership:
    """A request for a membership change (dissertation 4). Its ticket appears once, in `Ready.proposed` or
    `Ready.refused`. The change is complete when its entry is committed."""

    ticket: int
    change: MembershipChange
    heard_after_ms: int = LONG_AGO_MS
    """A voter counts as active only if it has responded after this time, and within an election timeout. The
    timeout alone would miss one that has just crashed."""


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
    | SuspensionEnded
    | Compacted
    | Unreachable
    | CommitWanted
    | TransferLeadership
)
