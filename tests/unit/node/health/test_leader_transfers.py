"""Who leads, where operators have a wish."""

from __future__ import annotations

import pytest

from kvraft.api.errors import RequestError
from kvraft.node.health.leader_transfers import LABEL, PAUSE_MS, STEADY_MS
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Fullness
from kvraft.v1 import cluster_pb2
from tests.unit.node.replica.test_expiry import Cluster, Member

LOOK_MS = 2_000


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


def followers(cluster: Cluster) -> list[Member]:
    return [member for member in cluster.members.values() if not member.replica.leads]


def prefer(cluster: Cluster, member: Member, priority: int) -> None:
    told: list[Configuration | RequestError] = []
    request = cluster_pb2.UpdateMemberRequest(
        member_id=member.replica.node_id, labels={LABEL: str(priority)}, set_labels=True
    )
    cluster.leader.replica.members.request_change(request, told.append)
    cluster.run(1_500)
    assert isinstance(told[0], Configuration)


def leaders(cluster: Cluster, duration_ms: int) -> set[Member]:
    """Who leads at some moment of this time."""
    found = set()
    for _ in range(duration_ms // 1_000):
        cluster.run(1_000)
        found |= {member for member in cluster.members.values() if member.replica.leads}
    return found


def test_the_voter_of_the_highest_priority_leads_once_it_has_kept_up_for_a_while(cluster: Cluster) -> None:
    usual, preferred = followers(cluster)
    prefer(cluster, usual, 2)
    prefer(cluster, preferred, 3)
    assert leaders(cluster, STEADY_MS - 4 * LOOK_MS) == {cluster.leader}
    cluster.run(4 * LOOK_MS)
    assert preferred.replica.leads
    assert leaders(cluster, PAUSE_MS) == {preferred}


def test_leader_with_priority_0_hands_over_but_such_voters_can_still_lead(
    cluster: Cluster,
) -> None:
    serviced = cluster.leader
    prefer(cluster, serviced, 0)
    cluster.run(LOOK_MS)
    assert not serviced.replica.leads
    cluster.leader = cluster.elect()
    for other in followers(cluster):
        if other is not serviced:
            prefer(cluster, other, 0)
    cluster.leader.is_isolated = True
    assert leaders(cluster, 20_000) - {cluster.leader}, "somebody has to"


def test_full_node_does_not_lead_despite_its_priority(cluster: Cluster) -> None:
    preferred, _ = followers(cluster)
    preferred.replica.growth.measured = Fullness.SPENT
    prefer(cluster, preferred, 9)
    assert leaders(cluster, STEADY_MS + 2 * LOOK_MS) == {cluster.leader}
