"""What a follower asks of its leader on behalf of its clients, and what the leader answers."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, NodeId, Term
from kvraft.v1 import cluster_pb2


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardedGroup:
    """Propose these commands, if you lead in this very term. Taken groups are not answered: the
    follower meets them in its own log, or learns from the log that they will never come. A group without
    commands is proposed as well: what is missing before it in the log never will come."""

    group_id: int
    term: Term
    grows_state: bool
    commands: tuple[bytes, ...]
    traces: tuple[str, ...] = ()

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self.commands))


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardedRead:
    """Requests a read index that covers everything acknowledged so far."""

    read_id: int


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupRefused:
    """The group was not proposed and will not be. The reason is NO_LEADER, OVERLOADED, NO_SPACE or,
    where a command is none that the leader takes, INVALID_ARGUMENT."""

    group_id: int
    reason: Reason
    full_voter: NodeId | None = None
    """Of NO_SPACE: for whose sake commands that grow the state are refused; None: no command can be
    committed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadIndexAnswer:
    """Read once `index` is applied."""

    read_id: int
    index: Index


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadRefused:
    """There is no read index to give: not the leader, or not any more."""

    read_id: int


ChangeRequest = (
    cluster_pb2.AddMemberRequest
    | cluster_pb2.UpdateMemberRequest
    | cluster_pb2.PromoteMemberRequest
    | cluster_pb2.ReseedMemberRequest
    | cluster_pb2.RemoveMemberRequest
    | cluster_pb2.TransferLeadershipRequest
    | cluster_pb2.FinalizeUpgradeRequest
)
"""What clients ask for that changes the cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardedChange:
    """Change the cluster, if you lead."""

    change_id: int
    request: ChangeRequest


@dataclass(frozen=True, slots=True, kw_only=True)
class Changed:
    """What became of a change."""

    change_id: int
    outcome: Configuration | RequestError
    """The members afterwards, or why nothing was changed."""


ForwardRequest = ForwardedGroup | ForwardedRead | ForwardedChange
ForwardAnswer = GroupRefused | ReadIndexAnswer | ReadRefused | Changed
