"""What clients ask to change in the cluster, and what a leader does unasked."""

from __future__ import annotations

import dataclasses
from types import SimpleNamespace
from typing import Any, cast

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.membership.changes import CHECK_INTERVAL_MS, IDS_AHEAD, STEADY_CHECKS, Members
from kvraft.node.membership.pending_changes import OnChanged
from kvraft.node.ports import Peers
from kvraft.node.protocols.forwarding import Changed, ForwardedChange
from kvraft.node.settings import NodeSettings
from kvraft.raft.configuration import Build, Configuration, Member, NodeId
from kvraft.raft.events import (
    AddLearner,
    Describe,
    Event,
    MembershipChange,
    Promote,
    RaiseLevel,
    Register,
    Remove,
    Reseed,
    TransferLeadership,
)
from kvraft.raft.ready import Refusal
from kvraft.v1 import cluster_pb2

BUILD = Build("1.0", 1, 1)
FOUNDERS = Configuration(
    tuple(
        Member(
            node_id=NodeId(n),
            is_voter=True,
            incarnation=n,
            build=BUILD,
            client_address=f"{n}:1",
            peer_address=f"{n}:2",
        )
        for n in (1, 2, 3)
    ),
    NodeId(4),
    level=1,
)


class Replica:
    """A node that writes down what is to be changed, and says what is to become of it."""

    def __init__(self, *, leads: bool = True) -> None:
        self.raft: Any = self
        self.store: Any = self
        self.leads = self.knows_all_committed = leads
        self.node_id = NodeId(1 if leads else 3)
        self.leader_id = NodeId(1) if leads else NodeId(2)
        self.configuration = FOUNDERS
        self.is_applied: Configuration | None = None
        """Where the log is ahead."""
        self.steady: set[NodeId] = set()
        self.silent: set[NodeId] = set()
        self.outcome: Configuration | Refusal | RequestError = FOUNDERS
        self.changes: list[MembershipChange] = []
        self.told: list[Event] = []
        self.now_ms = 0
        self.settings = NodeSettings()
        self.heard_after_ms: list[int] = []

    @property
    def applied(self) -> Any:
        return SimpleNamespace(configuration=self.is_applied or self.configuration)

    def keeps_up(self, learner: NodeId) -> bool:
        return learner in self.steady

    def can_transfer_to(self, target: NodeId | None) -> bool:
        return self.leads and target not in self.silent

    def enqueue(self, event: Event) -> None:
        self.told.append(event)

    def change_membership(
        self, change: MembershipChange, on_changed: OnChanged, *, heard_after_ms: int = 0
    ) -> None:
        self.changes.append(change)
        self.heard_after_ms.append(heard_after_ms)
        on_changed(self.outcome)


class Wire:
    """The other nodes."""

    def __init__(self) -> None:
        self.sent: list[Any] = []

    def forward(self, leader: NodeId, request: Any) -> bool:
        self.sent.append((leader, request))
        return True

    def answer(self, follower: NodeId, answer: Any) -> None:
        self.sent.append((follower, answer))

    def follow(self, members: Configuration) -> None:
        self.sent.append(members)

    def disconnect(self, node_id: NodeId) -> None:
        self.sent.append(node_id)


def members_of(replica: Replica, wire: Wire | None = None) -> Members:
    return Members(replica, cast(Peers, wire or Wire()), iter(range(1, 99)).__next__, 0)


def asked(members: Members, request: Any) -> Configuration | RequestError:
    outcomes: list[Configuration | RequestError] = []
    members.request_change(request, outcomes.append)
    (outcome,) = outcomes
    return outcome


ADD = cluster_pb2.AddMemberRequest(
    client_address="4:1", peer_address="4:2", labels={"zone": "b"}, standby=True
)


@pytest.mark.parametrize(
    ("request_", "change"),
    [
        (ADD, AddLearner(client_address="4:1", peer_address="4:2", labels={"zone": "b"}, is_standby=True)),
        (cluster_pb2.RemoveMemberRequest(member_id=2), Remove(node_id=NodeId(2))),
        (cluster_pb2.RemoveMemberRequest(member_id=4), None),
        (cluster_pb2.PromoteMemberRequest(member_id=2), None),
        (cluster_pb2.PromoteMemberRequest(member_id=9), Promote(node_id=NodeId(9))),
        (cluster_pb2.ReseedMemberRequest(member_id=2), Reseed(node_id=NodeId(2))),
        (cluster_pb2.UpdateMemberRequest(member_id=2), None),
        (cluster_pb2.FinalizeUpgradeRequest(), None),
        (
            cluster_pb2.UpdateMemberRequest(member_id=2, peer_address="new:2"),
            Describe(node_id=NodeId(2), client_address="2:1", peer_address="new:2"),
        ),
    ],
    ids=lambda each: type(each).__name__,
)
def test_member_request_proposes_only_an_actual_change(
    request_: Any, change: MembershipChange | None
) -> None:
    replica = Replica()
    assert asked(members_of(replica), request_) == FOUNDERS
    assert replica.changes == ([] if change is None else [change])


def test_adding_an_already_invited_member_changes_nothing() -> None:
    replica = Replica()
    invited = Member(node_id=NodeId(5), is_voter=False, client_address="4:1", peer_address="4:2")
    replica.configuration = Configuration((*FOUNDERS.records, invited), NodeId(5))
    assert asked(members_of(replica), ADD) == replica.configuration
    assert replica.changes == []


def test_a_leader_transfers_leadership_when_its_peer_address_changes() -> None:
    replica = Replica()
    members = members_of(replica)
    asked(members, cluster_pb2.UpdateMemberRequest(member_id=2, peer_address="new:2"))
    asked(members, cluster_pb2.UpdateMemberRequest(member_id=1, client_address="new:1"))
    assert replica.told == []
    asked(members, cluster_pb2.UpdateMemberRequest(member_id=1, peer_address="new:2"))
    assert replica.told == [TransferLeadership(target=None)]


@pytest.mark.parametrize(("silence_ms", "begins"), [(100, True), (60_000, False)])
def test_a_transfer_waits_briefly_for_a_voter_that_has_not_responded(silence_ms: int, begins: bool) -> None:
    replica = Replica()
    members, replica.silent = members_of(replica), {NodeId(2)}
    asked(members, cluster_pb2.TransferLeadershipRequest(member_id=2))
    assert (replica.told, members.waits) == ([], True)
    for replica.now_ms in range(0, 61_000, 100):
        if replica.now_ms >= silence_ms:
            replica.silent.clear()
        members.tick(replica.now_ms)
    assert (replica.told, members.waits) == ([TransferLeadership(target=NodeId(2))] * begins, False)


def test_the_first_leader_sets_the_feature_level_without_delay() -> None:
    replica = Replica()
    replica.configuration = Configuration.of((1, 2, 3))
    members = members_of(replica)
    members.tick(0)
    members.note_identity(NodeId(1), 1, BUILD)
    members.tick(1)
    assert replica.changes == [Register(node_id=NodeId(1), incarnation=1, build=BUILD)]


def test_refused_member_change_has_a_reason() -> None:
    replica = Replica()
    replica.outcome = Refusal.NO_VOTERS
    refused = asked(members_of(replica), cluster_pb2.RemoveMemberRequest(member_id=2))
    assert isinstance(refused, RequestError)
    assert refused.reason is Reason.MAJORITY_AT_RISK


@pytest.mark.parametrize(
    ("refusal", "reason"),
    [(Refusal.NO_MAJORITY, Reason.MAJORITY_AT_RISK), (Refusal.STILL_ACTIVE, Reason.NODE_RUNS)],
)
def test_member_change_waits_an_election_timeout_for_liveness(refusal: Refusal, reason: Reason) -> None:
    replica, outcomes = Replica(), list[Configuration | RequestError]()
    replica.outcome, replica.now_ms = refusal, 5_000
    members = members_of(replica)
    members.request_change(cluster_pb2.RemoveMemberRequest(member_id=2), outcomes.append)
    members.request_change(cluster_pb2.RemoveMemberRequest(member_id=3), outcomes.append)
    assert (outcomes, members.waits) == ([], True)
    replica.now_ms += replica.settings.leaderless_timeout_ms
    members.tick(replica.now_ms)
    assert (outcomes, members.waits) == ([], True)
    replica.now_ms += 1
    members.tick(replica.now_ms)
    assert [outcome.reason for outcome in outcomes if isinstance(outcome, RequestError)] == [reason] * 2
    assert not members.waits
    assert set(replica.heard_after_ms) == {5_000}


def test_follower_forwards_a_member_change_to_the_leader() -> None:
    wire, outcomes = Wire(), list[Configuration | RequestError]()
    follower = members_of(Replica(leads=False), wire)
    follower.request_change(ADD, outcomes.append)
    ((leader, change),) = wire.sent
    assert (leader, change.request) == (2, ADD)
    assert outcomes == []

    at_leader = Wire()
    members_of(Replica(), at_leader).accept(NodeId(3), change)
    assert at_leader.sent == [(3, Changed(change_id=change.change_id, outcome=FOUNDERS))]
    follower.answered(at_leader.sent[0][1])
    follower.answered(at_leader.sent[0][1])  # once
    assert outcomes == [FOUNDERS]


def test_forwarded_change_completes_from_the_log_without_a_response() -> None:
    replica, outcomes = Replica(leads=False), list[Configuration | RequestError]()
    members = members_of(replica)
    members.request_change(cluster_pb2.RemoveMemberRequest(member_id=2), outcomes.append)
    members.tick(0)
    assert outcomes == []
    replica.configuration = Configuration((FOUNDERS.records[0], FOUNDERS.records[2]), NodeId(4))
    members.tick(CHECK_INTERVAL_MS)
    members.tick(2 * CHECK_INTERVAL_MS)
    assert outcomes == [replica.configuration]


def test_abandoned_member_change_gets_no_late_response() -> None:
    """And is not answered later, when the members happen to be as they were to be."""
    replica, outcomes = Replica(leads=False), list[Configuration | RequestError]()
    members = members_of(replica)
    members.forget(members.request_change(cluster_pb2.RemoveMemberRequest(member_id=2), outcomes.append))
    replica.configuration = Configuration((FOUNDERS.records[0], FOUNDERS.records[2]), NodeId(4))
    members.tick(CHECK_INTERVAL_MS)
    assert outcomes == []


def test_uncommitted_member_change_is_not_reported_as_done() -> None:
    replica = Replica()
    replica.is_applied = FOUNDERS
    replica.configuration = Configuration((FOUNDERS.records[0], FOUNDERS.records[2]), NodeId(4))
    refused = asked(members_of(replica), cluster_pb2.RemoveMemberRequest(member_id=2))
    assert isinstance(refused, RequestError)
    assert refused.reason is Reason.MEMBERS_CHANGING


def test_non_leader_refuses_a_forwarded_member_change() -> None:
    wire = Wire()
    members_of(Replica(leads=False), wire).accept(NodeId(3), ForwardedChange(change_id=7, request=ADD))
    ((_, changed),) = wire.sent
    assert changed.outcome.reason is Reason.NO_LEADER


def test_leader_records_incarnations_and_promotes_caught_up_learners() -> None:
    replica = Replica()
    joins = Member(node_id=NodeId(5), is_voter=False)
    standby = Member(node_id=NodeId(6), is_voter=False, is_standby=True, incarnation=6)
    replica.configuration = Configuration((*FOUNDERS.records, joins, standby), NodeId(6))
    members = members_of(replica)

    def look(times: int) -> list[MembershipChange]:
        replica.changes.clear()
        for _ in range(times):
            look.now_ms += CHECK_INTERVAL_MS  # type: ignore[attr-defined]
            members.tick(look.now_ms)  # type: ignore[attr-defined]
        return replica.changes

    look.now_ms = 0  # type: ignore[attr-defined]
    assert look(3) == []
    members.note_identity(NodeId(5), 55, BUILD)
    assert look(1) == [Register(node_id=NodeId(5), incarnation=55, build=BUILD)]
    heard = Member(node_id=NodeId(5), is_voter=False, incarnation=55, build=BUILD)
    replica.configuration = Configuration((*FOUNDERS.records, heard, standby), NodeId(6))
    replica.steady = {NodeId(5), NodeId(6)}
    assert look(STEADY_CHECKS - 1) == []
    replica.steady = set()
    assert look(1) == []
    replica.steady = {NodeId(5), NodeId(6)}
    assert look(STEADY_CHECKS) == [Promote(node_id=NodeId(5))]


def test_a_reseeded_member_does_not_get_its_old_data_directory_back() -> None:
    replica = Replica()
    members = members_of(replica)
    members.note_identity(NodeId(2), 2, BUILD)
    reseeded = Member(node_id=NodeId(2), is_voter=False)
    replica.configuration = Configuration((FOUNDERS.records[0], reseeded, FOUNDERS.records[2]), NodeId(4))
    members.update_peers()
    members.tick(CHECK_INTERVAL_MS)
    assert replica.changes == []
    members.note_identity(NodeId(2), 22, BUILD)
    members.tick(2 * CHECK_INTERVAL_MS)
    assert replica.changes == [Register(node_id=NodeId(2), incarnation=22, build=BUILD)]


def test_a_reseed_waits_until_a_new_voter_is_recorded() -> None:
    replica, outcomes = Replica(), []
    members = members_of(replica)
    unrecorded = Member(node_id=NodeId(2), is_voter=True)
    replica.configuration = Configuration((FOUNDERS.records[0], unrecorded, FOUNDERS.records[2]), NodeId(4))
    members.note_identity(NodeId(2), 2, BUILD)
    members._begin(cluster_pb2.ReseedMemberRequest(member_id=2), outcomes.append)
    assert [each.reason for each in outcomes] == [Reason.MEMBERS_CHANGING]


def test_a_forwarded_reseed_waits_for_the_leader() -> None:
    replica, outcomes = Replica(leads=False), []
    unrecorded = Member(node_id=NodeId(3), is_voter=True)
    replica.configuration = Configuration((*FOUNDERS.records[:2], unrecorded), NodeId(4))
    members = members_of(replica)
    members.request_change(cluster_pb2.ReseedMemberRequest(member_id=3), outcomes.append)
    members.tick(0)
    assert outcomes == []


def test_incarnations_are_recorded_only_for_plausible_member_ids() -> None:
    """Whoever knows the cluster's id can name any number of nodes."""
    replica = Replica()
    members = members_of(replica)
    last = NodeId(FOUNDERS.last_id + IDS_AHEAD)
    for stranger in range(last + 1, last + 100):
        members.note_identity(NodeId(stranger), 7, BUILD)
    members.note_identity(last, 7, BUILD)
    joined = tuple(
        Member(node_id=NodeId(node_id), is_voter=False, is_standby=True)
        for node_id in (last, last + 1, last + 99)
    )
    replica.configuration = Configuration((*FOUNDERS.records, *joined), NodeId(last + 99))
    members.tick(CHECK_INTERVAL_MS)
    members.tick(2 * CHECK_INTERVAL_MS)
    assert replica.changes == [Register(node_id=last, incarnation=7, build=BUILD)] * 2


def test_a_node_was_removed_if_its_own_log_or_most_others_say_so() -> None:
    """One peer that errs, or lies, stops nobody."""
    replica = Replica()
    members = members_of(replica)
    members.note_removed_by(NodeId(2))
    members.note_removed_by(NodeId(9))
    assert not members.is_removed
    members.note_removed_by(NodeId(3))
    assert members.is_removed

    leader = Replica()
    members = members_of(leader)
    leader.is_applied = leader.configuration
    leader.configuration = Configuration(FOUNDERS.records[1:], NodeId(4))
    assert not members.is_removed, "that may never be committed"
    leader.is_applied = None
    assert members.is_removed


def test_streams_of_a_node_end_when_its_removal_is_committed() -> None:
    """It may lead until then."""
    replica, wire = Replica(), Wire()
    members = members_of(replica, wire)
    replica.is_applied = FOUNDERS
    replica.configuration = Configuration(FOUNDERS.records[1:], NodeId(4))
    members.tick(0)
    assert wire.sent == []
    replica.is_applied = None
    members.tick(CHECK_INTERVAL_MS)
    members.tick(2 * CHECK_INTERVAL_MS)
    assert wire.sent == [NodeId(1)]


def test_connections_follow_the_members() -> None:
    replica, wire = Replica(), Wire()
    members = members_of(replica, wire)
    members.update_peers()
    assert wire.sent == []
    replica.configuration = Configuration.of((1, 2))
    members.update_peers()
    members.update_peers()
    assert wire.sent == [Configuration.of((1, 2))]


def test_leader_records_member_versions_starting_with_its_own() -> None:
    replica = Replica()
    replica.node_id = NodeId(2)
    members = members_of(replica)
    new = Build("2.0", 1, 2)
    for node_id in (1, 2, 3):
        members.note_identity(NodeId(node_id), node_id, new)
    members.tick(CHECK_INTERVAL_MS)
    assert replica.changes == [Register(node_id=NodeId(2), incarnation=2, build=new)]


def test_version_that_does_not_support_the_feature_level_is_not_recorded() -> None:
    replica = Replica()
    members = members_of(replica)
    members.note_identity(NodeId(2), 2, Build("3.0", 2, 3))
    members.tick(CHECK_INTERVAL_MS)
    assert replica.changes == []


def test_an_upgrade_is_finalized_at_the_highest_level_of_any_member() -> None:
    replica = Replica()
    new = tuple(dataclasses.replace(each, build=Build("2.0", 1, 2)) for each in FOUNDERS.records)
    replica.configuration = dataclasses.replace(FOUNDERS, records=new)
    asked(members_of(replica), cluster_pb2.FinalizeUpgradeRequest())
    assert replica.changes == [RaiseLevel(level=2)]
