"""Changes of a cluster's members, as replicas carry them out and answer them."""

from __future__ import annotations

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.membership.pending_changes import OnChanged
from kvraft.raft.configuration import Configuration
from kvraft.raft.events import AddLearner, MembershipChange, Promote, Remove
from kvraft.raft.ready import Refusal
from kvraft.raft.types import NodeId
from tests.unit.node.replica.test_expiry import Cluster, Member

FOUR = NodeId(4)
JOINS = AddLearner(client_address="four:1", peer_address="four:2")


class Asked:
    """Somebody who asked a member for a change, and what was answered."""

    def __init__(self, member: Member, change: MembershipChange) -> None:
        self.answers: list[Configuration | Refusal | RequestError] = []
        told: OnChanged = self.answers.append
        member.replica.change_membership(change, told)

    @property
    def reason(self) -> Reason:
        (answer,) = self.answers
        assert isinstance(answer, RequestError)
        return answer.reason


def test_joins_promotions_and_removals_reach_every_state() -> None:
    cluster = Cluster()
    cluster.members[FOUR] = Member(cluster, FOUR)
    leader = cluster.leader
    leaves = Remove(node_id=leader.replica.node_id)
    for change in (JOINS, Promote(node_id=FOUR), leaves):
        asked = Asked(cluster.leader, change)
        cluster.run(2_000)
        (members,) = asked.answers
        known = {
            member.replica.state.applied.configuration
            for member in cluster.members.values()
            if member is not leader or change is not leaves
        }
        assert known == {members}
    assert isinstance(members, Configuration)
    assert FOUR in members.voters
    assert members.has_removed(leader.replica.node_id)
    assert cluster.elect(instead_of=leader).replica.raft.configuration == members


def test_refused_member_change_is_reported_immediately() -> None:
    cluster = Cluster()
    follower = next(member for member in cluster.members.values() if member is not cluster.leader)
    for member, change, refusal in (
        (follower, JOINS, Refusal.NOT_LEADER),
        (cluster.leader, Promote(node_id=FOUR), Refusal.NOT_A_MEMBER),
    ):
        asked = Asked(member, change)
        cluster.settle()
        assert asked.answers == [refusal]


def test_overwritten_member_change_is_reported_as_not_applied() -> None:
    cluster = Cluster()
    deposed = cluster.leader
    deposed.is_isolated = True
    asked = Asked(deposed, Remove(node_id=deposed.replica.node_id))
    cluster.elect(instead_of=deposed)
    assert asked.answers == []
    deposed.is_isolated = False
    cluster.run(2_000)
    assert asked.reason is Reason.NOT_APPLIED
    assert len(deposed.replica.raft.configuration.voters) == 3


def test_member_change_has_an_unknown_outcome_at_shutdown() -> None:
    cluster = Cluster()
    cluster.leader.is_isolated = True
    asked = Asked(cluster.leader, JOINS)
    cluster.settle()
    cluster.leader.replica.fail_requests()
    assert asked.reason is Reason.OUTCOME_UNKNOWN
    assert Asked(cluster.leader, JOINS).reason is Reason.SHUTTING_DOWN
