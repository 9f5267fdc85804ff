"""Changes of the membership and the leader, both requested by clients and automatic.

A follower forwards its clients' requests, as it does writes. `membership` tracks a change until its outcome
is known.

The leader makes two kinds of automatic change, one at a time. It records each member's version
(`kvraft.node.protocols.levels`) and incarnation, which identifies its data directory, so that a node that has
lost its data cannot return unnoticed and vote twice. It also promotes a learner that has kept up for a while.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Protocol

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.backup.origin import Origin
from kvraft.machine import features
from kvraft.node.core import Core
from kvraft.node.membership.pending_changes import OnChanged
from kvraft.node.ports import Peers
from kvraft.node.protocols import levels
from kvraft.node.protocols.forwarding import Changed, ChangeRequest, ForwardedChange
from kvraft.raft.configuration import Build, Configuration, Member
from kvraft.raft.events import (
    AddLearner,
    Describe,
    MembershipChange,
    Promote,
    RaiseLevel,
    Register,
    Remove,
    Reseed,
    TransferLeadership,
)
from kvraft.raft.membership import moves
from kvraft.raft.ready import Refusal
from kvraft.raft.types import NodeId
from kvraft.v1 import cluster_pb2

CHECK_INTERVAL_MS = 500
STEADY_CHECKS = 10
"""A learner is promoted after keeping up in this many consecutive checks."""
IDS_AHEAD = 8
"""How far a peer's ID may exceed the last known one. It may have joined in an entry that has not arrived."""
_TRANSIENT = frozenset({Refusal.NO_MAJORITY, Refusal.STILL_ACTIVE})
"""Refusals that may end within an election timeout, in which a started node responds and a stopped one falls
silent."""

_REASONS = {
    Refusal.NOT_LEADER: Reason.NO_LEADER,
    Refusal.TRANSFERRING: Reason.NO_LEADER,
    Refusal.NOTHING_COMMITTED: Reason.MEMBERS_CHANGING,
    Refusal.CHANGE_PENDING: Reason.MEMBERS_CHANGING,
    Refusal.NOT_A_MEMBER: Reason.NODE_NOT_FOUND,
    Refusal.ADDRESS_TAKEN: Reason.NODE_ADDRESS_TAKEN,
    Refusal.NOT_CAUGHT_UP: Reason.NODE_BEHIND,
    Refusal.STILL_ACTIVE: Reason.NODE_RUNS,
    Refusal.LEVEL_UNSUPPORTED: Reason.MEMBER_TOO_OLD,
    Refusal.NO_VOTERS: Reason.MAJORITY_AT_RISK,
    Refusal.NO_MAJORITY: Reason.MAJORITY_AT_RISK,
}


OnOutcome = Callable[[Configuration | RequestError], None]
"""Receives the configuration after a change, or the error."""


class MembersReplica(Core, Protocol):
    """The parts of a replica that this module uses."""

    now_ms: int
    """The monotonic time of the last turn."""

    @property
    def knows_all_committed(self) -> bool: ...

    def change_membership(
        self, change: MembershipChange, on_changed: OnChanged, *, heard_after_ms: int = ...
    ) -> None: ...


@dataclass(frozen=True, slots=True)
class _Request:
    """A client's change that this leader is trying to make."""

    change: MembershipChange
    on_changed: OnOutcome
    at_ms: int


class Members:
    """The membership changes of one replica."""

    def __init__(
        self, replica: MembersReplica, peers: Peers, new_ticket: Callable[[], int], now_ms: int
    ) -> None:
        self._replica = replica
        self._peers = peers
        self._new_ticket = new_ticket
        self._forwarded: dict[int, tuple[ChangeRequest, OnOutcome]] = {}
        """The changes that await the leader's response, by ID."""
        self._deferred: list[_Request] = []
        """The changes to retry after a `_TRANSIENT` refusal."""
        self._transfer: tuple[NodeId | None, int] | None = None
        """The target of a requested transfer that has not begun, and until when it may."""
        self._known = replica.raft.configuration
        """The configuration that the peer connections have."""
        self._last_applied = replica.store.applied.configuration
        """The applied configuration at the last `_disconnect_removed`."""
        self._is_changing = False
        """Whether a change that the leader initiated is in flight."""
        self._identities: dict[NodeId, tuple[int, Build]] = {}
        """The incarnation and build with which each node last connected."""
        self._removed_by: set[NodeId] = set()
        """The peers that have rejected this node as removed."""
        self._steady: dict[NodeId, int] = {}
        """By learner, the number of consecutive checks in which it has kept up."""
        self._due_ms = now_ms
        """The monotonic time of the next check."""

    def update_peers(self) -> None:
        """Updates the peer connections after a change of Raft's configuration, which takes effect before it
        is committed."""
        members, before = self._replica.raft.configuration, self._known
        if members is before:
            return
        self._known = members
        for node_id in [node_id for node_id in self._identities if members.has_removed(node_id)]:
            del self._identities[node_id]
        for member in members.records:
            known = before.member(member.node_id)
            if known is not None and known.incarnation and not member.incarnation:
                self._identities.pop(member.node_id, None)  # reseeded: do not record its old identity again
        self._peers.follow(members)

    # --- removals -----------------------------------------------------------------------------

    def has_removed(self, node_id: NodeId) -> bool:
        """Returns whether a node was a member and will never be one again: its removal is committed."""
        return self._replica.store.applied.configuration.has_removed(node_id)

    def note_removed_by(self, peer: NodeId) -> None:
        """Records that a peer has rejected this node as removed."""
        self._removed_by.add(peer)

    @property
    def is_removed(self) -> bool:
        """Whether this node was removed, according to its log or to a majority of the other voters. The log
        alone is not enough, because the leader does not send a node the entry that removes it."""
        own_id = self._replica.node_id
        others = {voter for voter in self._replica.raft.configuration.voters if voter != own_id}
        return self.has_removed(own_id) or 2 * len(others & self._removed_by) > len(others)

    # --- client requests ----------------------------------------------------------------------

    def request_change(self, request: ChangeRequest, on_changed: OnOutcome) -> int:
        """Starts a change, or forwards it to the leader, and returns its ID. `on_changed` is called at most
        once: a response may be lost, so a caller that times out must call `forget`. A leadership transfer
        succeeds as soon as it has been started."""
        replica = self._replica
        change = ForwardedChange(change_id=self._new_ticket(), request=request)
        if replica.leads:
            self._begin(request, on_changed)
            return change.change_id
        leader = replica.raft.leader_id
        if leader is None or not self._peers.forward(leader, change):
            on_changed(RequestError.of(Reason.NO_LEADER))
        else:
            self._forwarded[change.change_id] = request, on_changed
        return change.change_id

    def forget(self, change_id: int) -> None:
        """Drops a forwarded change whose caller has stopped waiting."""
        self._forwarded.pop(change_id, None)

    def accept(self, follower: NodeId, change: ForwardedChange) -> None:
        """Starts a change that a follower has forwarded, or responds with NO_LEADER."""

        def on_changed(outcome: Configuration | RequestError) -> None:
            self._peers.answer(follower, Changed(change_id=change.change_id, outcome=outcome))

        if self._replica.leads:
            self._begin(change.request, on_changed)
        else:
            on_changed(RequestError.of(Reason.NO_LEADER))

    def answered(self, changed: Changed) -> None:
        """Completes a forwarded change with the leader's response."""
        forwarded = self._forwarded.pop(changed.change_id, None)
        if forwarded is not None:
            _, on_changed = forwarded
            on_changed(changed.outcome)

    def _complete_applied(self) -> None:
        """Completes forwarded changes that are applied here: a removed leader sends no response."""
        members = self._replica.store.applied.configuration
        for change_id, (request, _) in list(self._forwarded.items()):
            # Only the leader can distinguish a reseeded member from one that it is about to record.
            if not isinstance(request, cluster_pb2.ReseedMemberRequest) and _change(request, members) is None:
                self.answered(Changed(change_id=change_id, outcome=members))

    def _begin(self, request: ChangeRequest, on_changed: OnOutcome) -> None:
        """Starts a change on the leader. One that is already applied succeeds at once, so retries are
        safe."""
        if isinstance(request, cluster_pb2.TransferLeadershipRequest):
            self.transfer_leadership(NodeId(request.member_id) or None)
        applied = self._replica.store.applied.configuration
        if isinstance(request, cluster_pb2.ReseedMemberRequest):
            member = applied.member(NodeId(request.member_id))
            # It only looks reseeded: its old data directory is about to be recorded.
            if (
                member
                and member.is_voter
                and not member.incarnation
                and self._register(member, applied.level)
            ):
                on_changed(RequestError.of(Reason.MEMBERS_CHANGING))
                return
        if _change(request, applied) is None:
            on_changed(applied)
            return
        change = _change(request, self._replica.raft.configuration)
        if change is None:  # it is in the log, and not committed yet
            on_changed(RequestError.of(Reason.MEMBERS_CHANGING))
            return
        self._try(_Request(change, on_changed, self._replica.now_ms))

    def _try(self, pending: _Request) -> None:
        """Proposes a change. Only responses after the request count as signs of life, because a node may have
        just died. A refusal for that reason is retried for an election timeout."""
        moves_leader = (
            isinstance(pending.change, Describe)
            and pending.change.node_id == self._replica.node_id
            and moves(self._replica.raft.configuration, pending.change)
        )

        def on_outcome(outcome: Configuration | Refusal | RequestError) -> None:
            if moves_leader and isinstance(outcome, Configuration) and len(outcome.voters) > 1:
                # A leader dials its followers, so it would keep leading at an address that nobody reaches.
                self._replica.enqueue(TransferLeadership(target=None))
            waited_ms = self._replica.now_ms - pending.at_ms
            if outcome in _TRANSIENT and waited_ms <= self._replica.settings.leaderless_timeout_ms:
                self._deferred.append(pending)
            else:
                pending.on_changed(_error_of(outcome) if isinstance(outcome, Refusal) else outcome)

        self._replica.change_membership(pending.change, on_outcome, heard_after_ms=pending.at_ms)

    def transfer_leadership(self, target: NodeId | None) -> None:
        """Starts a transfer to `target`, or else to a voter of Raft's choice. It waits an election timeout
        for the target to respond, because a new leader has not heard from its followers yet."""
        self._transfer = target, self._replica.now_ms + self._replica.settings.leaderless_timeout_ms
        self._try_transfer()

    def _try_transfer(self) -> None:
        if self._transfer is None:
            return
        target, until_ms = self._transfer
        if self._replica.raft.can_transfer_to(target):
            self._transfer = None
            self._replica.enqueue(TransferLeadership(target=target))
        elif not self._replica.leads or self._replica.now_ms > until_ms:
            self._transfer = None

    @property
    def waits(self) -> bool:
        """Whether a deferred change or transfer awaits its retry, or requests await the first feature
        level."""
        return bool(self._deferred) or self._transfer is not None or self.must_set_first_level

    # --- automatic changes by the leader ------------------------------------------------------

    def note_identity(self, member: NodeId, incarnation: int, build: Build) -> None:
        """Records the incarnation and build with which a node has connected. Unknown IDs are ignored unless
        they may have just joined, which bounds the table."""
        members = self._replica.raft.configuration
        is_next = members.last_id < member <= members.last_id + IDS_AHEAD
        if is_next or member == self._replica.node_id or members.member(member) is not None:
            self._identities[member] = incarnation, build

    def tick(self, now_ms: int) -> None:
        """Retries deferred changes. On the leader, starts the next automatic change if none is in flight."""
        deferred, self._deferred = self._deferred, []
        for pending in deferred:
            self._try(pending)
        self._try_transfer()
        if now_ms < self._due_ms and not (self.must_set_first_level and self._replica.knows_all_committed):
            return
        self._due_ms = now_ms + CHECK_INTERVAL_MS
        self._complete_applied()
        self._disconnect_removed()
        if not self._replica.leads:
            self._steady.clear()
        elif not self._is_changing and (change := self._next_change()) is not None:
            self._is_changing = True
            self._replica.change_membership(change, self._on_own_change)

    @property
    def must_set_first_level(self) -> bool:
        """Whether this node leads a new cluster and has yet to record its own build, which sets the first
        feature level. Requests wait for that entry, or they would get the results of level 1."""
        replica = self._replica
        return not replica.raft.configuration.level and replica.leads and replica.node_id in self._identities

    def _disconnect_removed(self) -> None:
        """Closes the streams of newly removed nodes, which would otherwise keep forwarding requests."""
        members, before = self._replica.store.applied.configuration, self._last_applied
        if members is not before:
            self._last_applied = members
            for node_id in set(before.members) - set(members.members):
                self._peers.disconnect(node_id)

    def _on_own_change(self, _: object) -> None:
        """Ignores the outcome, because the next check finds a refused change again."""
        self._is_changing = False

    def _next_change(self) -> MembershipChange | None:
        """Returns the next automatic change, if any, and counts the checks in which learners keep up."""
        raft, own_id = self._replica.raft, self._replica.node_id
        # The leader goes first, because a new cluster takes its feature level from the first recorded build.
        for member in sorted(raft.configuration.records, key=lambda each: each.node_id != own_id):
            recognise = self._register(member, raft.configuration.level)
            if recognise is not None:
                return recognise
            if member.is_voter or member.is_standby:
                continue
            steady = self._steady.get(member.node_id, 0) + 1 if raft.keeps_up(member.node_id) else 0
            self._steady[member.node_id] = steady
            if steady >= STEADY_CHECKS:
                return Promote(node_id=member.node_id)
        return None

    def _register(self, member: Member, level: int) -> Register | None:
        """Returns the change that records a member's incarnation and build, if they are news. A recorded
        incarnation is never replaced here: only a reseed may admit a node that has lost its data."""
        incarnation, build = self._identities.get(member.node_id, (0, member.build))
        known = replace(member, incarnation=incarnation, build=build)
        is_possible = member.incarnation in (0, incarnation) and (not level or build.supports(level))
        if not incarnation or known == member or not is_possible:
            return None
        # Founding a cluster again gives the same cluster ID, but never the same incarnation.
        is_founding = not level and build.level_max >= features.HISTORY_IDS
        origin = Origin(history_id=incarnation, deployment_id=incarnation).encode() if is_founding else ""
        return Register(node_id=member.node_id, incarnation=incarnation, build=build, origin=origin)


def _error_of(refusal: Refusal) -> RequestError:
    if refusal is Refusal.ONLY_FENCED_VOTERS:
        return RequestError(Reason.MAJORITY_AT_RISK, f"{refusal.value}; first reseed one of them")
    return RequestError.of(_REASONS.get(refusal, Reason.INTERNAL))


def _change(request: ChangeRequest, members: Configuration) -> MembershipChange | None:
    """Returns the change that a request needs, or None if the configuration already satisfies it."""
    if isinstance(request, cluster_pb2.TransferLeadershipRequest):
        return None
    if isinstance(request, cluster_pb2.AddMemberRequest):
        return None if invited(request, members) else _learner(request)
    if isinstance(request, cluster_pb2.FinalizeUpgradeRequest):
        level = levels.next_level(members)
        return RaiseLevel(level=level) if level > members.level else None
    node_id = NodeId(request.member_id)
    member = members.member(node_id)
    match request:
        case cluster_pb2.RemoveMemberRequest():
            return None if members.has_removed(node_id) else Remove(node_id=node_id)
        case cluster_pb2.ReseedMemberRequest():
            return Reseed(node_id=node_id) if member is None or member.incarnation else None
        case cluster_pb2.PromoteMemberRequest():
            return None if member is not None and member.is_voter else Promote(node_id=node_id)
        case _:
            described = _described(request, member or Member(node_id=node_id, is_voter=False))
            return None if member is not None and _describe(member) == described else described


def invited(request: cluster_pb2.AddMemberRequest, members: Configuration) -> Member | None:
    """Returns the member with the request's addresses that has never connected, if any. A retried request
    finds it, and so adds no second one."""
    for member in members.records:
        addresses = member.client_address, member.peer_address
        if addresses == (request.client_address, request.peer_address) and not member.incarnation:
            return member
    return None


def _learner(request: cluster_pb2.AddMemberRequest) -> AddLearner:
    return AddLearner(
        client_address=request.client_address,
        peer_address=request.peer_address,
        labels=dict(request.labels),
        is_standby=request.standby,
    )


def _described(request: cluster_pb2.UpdateMemberRequest, member: Member) -> Describe:
    """Returns a member's description after an update. Omitted fields keep their values."""
    return Describe(
        node_id=member.node_id,
        client_address=request.client_address or member.client_address,
        peer_address=request.peer_address or member.peer_address,
        labels=dict(request.labels if request.set_labels else member.labels),
    )


def _describe(member: Member) -> Describe:
    """Returns a member's current description."""
    return _described(cluster_pb2.UpdateMemberRequest(), member)
