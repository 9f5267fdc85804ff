"""The requests that a follower forwards to its leader for its clients, and the leader's responses."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, NodeId, Term
from kvraft.v1 import cluster_pb2


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardedGroup:
    """Commands for the leader of exactly this term. Only a refusal has a response: the follower finds an
    accepted group in its log. An empty group is a probe: once it is applied, earlier groups that were not are
    known to be lost."""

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
    """The group was not proposed and never will be. The reason is NO_LEADER, OVERLOADED, NO_SPACE, or
    INVALID_ARGUMENT for a command that the leader does not accept."""

    group_id: int
    reason: Reason
    full_voter: NodeId | None = None
    """With NO_SPACE: the full voter because of which growth is rejected; None if nothing can be committed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadIndexAnswer:
    """The reads may run once `index` is applied."""

    read_id: int
    index: Index


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadRefused:
    """The node cannot give a read index, because it is not or no longer the leader."""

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
"""The client requests that change the membership, the leader or the feature level."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardedChange:
    """A `ChangeRequest` for the leader."""

    change_id: int
    request: ChangeRequest


@dataclass(frozen=True, slots=True, kw_only=True)
class Changed:
    """The response to a `ForwardedChange`."""

    change_id: int
    outcome: Configuration | RequestError
    """The resulting configuration, or the error."""


ForwardRequest = ForwardedGroup | ForwardedRead | ForwardedChange
ForwardAnswer = GroupRefused | ReadIndexAnswer | ReadRefused | Changed
