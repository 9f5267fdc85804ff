"""Whether writes are taken where voters are full: judged by the leader, for all."""

from __future__ import annotations

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine.results import Answer
from kvraft.raft.events import Remove
from kvraft.raft.types import Fullness, NodeId
from tests.unit.node.replica.test_expiry import Cluster, Member

Told = list[Answer | RequestError]


def write(member: Member, *, grows_state: bool) -> Told:
    told: Told = []
    member.replica.submit(
        command_pb2.Command(put={"key": b"key"}).SerializeToString(),
        grows_state=grows_state,
        now_ms=member.cluster.now_ms,
        on_answer=told.append,
    )
    return told


def followers(cluster: Cluster) -> list[Member]:
    return [member for member in cluster.members.values() if not member.replica.leads]


@pytest.fixture
def cluster() -> Cluster:
    """Which has a leader that has heard the others."""
    cluster = Cluster()
    cluster.run(500)
    return cluster


def test_one_full_voter_makes_all_nodes_refuse_only_growing_writes(cluster: Cluster) -> None:
    full, other = followers(cluster)
    full.replica.growth.measured = Fullness.FULL
    cluster.run(500)
    for asked in (cluster.leader, full, other):
        growing, freeing = write(asked, grows_state=True), write(asked, grows_state=False)
        cluster.run(200)
        (refused,) = growing
        assert isinstance(refused, RequestError)
        assert (refused.reason, refused.applied) == (Reason.NO_SPACE, "no")
        assert refused.metadata == {"node_id": str(full.replica.node_id)}
        assert [type(answer) for answer in freeing] == [Answer]
    full.replica.growth.measured = Fullness.LOW
    cluster.run(500)
    told = write(other, grows_state=True)
    cluster.run(200)
    assert [type(answer) for answer in told] == [Answer]


def test_growth_is_refused_with_two_exhausted_disks_of_three_but_not_one(cluster: Cluster) -> None:
    first, second = followers(cluster)
    first.replica.growth.measured = Fullness.SPENT
    cluster.run(500)
    told = write(cluster.leader, grows_state=True)
    cluster.run(200)
    assert [type(answer) for answer in told] == [Answer]
    second.replica.growth.measured = Fullness.SPENT
    cluster.run(500)
    growing, freeing = write(cluster.leader, grows_state=True), write(cluster.leader, grows_state=False)
    cluster.run(200)
    assert isinstance(growing[0], RequestError)
    assert isinstance(freeing[0], Answer)


@pytest.mark.parametrize("fullness", [Fullness.SPENT, Fullness.STALLED])
def test_full_leader_transfers_to_the_voter_with_most_free_space(
    cluster: Cluster, fullness: Fullness
) -> None:
    before = cluster.leader
    low, roomy = followers(cluster)
    low.replica.growth.measured = Fullness.LOW
    cluster.run(500)
    before.replica.growth.measured = fullness
    assert cluster.elect(instead_of=before) is roomy


def test_write_times_out_when_no_majority_has_space(cluster: Cluster) -> None:
    under_way = write(cluster.leader, grows_state=False)
    cluster.loses_entries = True
    cluster.run(10)
    for member in followers(cluster):
        member.replica.growth.measured = Fullness.STALLED
    cluster.run(1_000)
    refused = write(cluster.leader, grows_state=False)
    assert isinstance(refused[0], RequestError)
    assert (refused[0].reason, refused[0].applied) == (Reason.NO_SPACE, "no")
    assert "too few nodes have disk space" in str(refused[0])
    assert under_way == []
    cluster.run(2_500)
    (unknown,) = under_way
    assert isinstance(unknown, RequestError)
    assert (unknown.reason, unknown.applied) == (Reason.OUTCOME_UNKNOWN, "unknown")
    assert "too few nodes have disk space" in str(unknown)


def test_queued_growing_writes_are_refused_once_a_node_is_full(cluster: Cluster) -> None:
    growing = write(cluster.leader, grows_state=True)
    cluster.leader.replica.growth.measured = Fullness.FULL
    cluster.run(100)
    assert isinstance(growing[0], RequestError)
    assert growing[0].metadata == {"node_id": str(NodeId(cluster.leader.replica.node_id))}


@pytest.mark.parametrize("fullness", list(Fullness))
def test_a_leader_that_removes_itself_survives_without_reports_of_any_voter(
    cluster: Cluster, fullness: Fullness
) -> None:
    removed = cluster.leader
    removed.is_isolated = True
    removed.replica.change_membership(Remove(node_id=removed.replica.node_id), lambda _: None)
    cluster.run(10)
    assert removed.replica.leads
    assert removed.replica.node_id not in removed.replica.raft.configuration.voters
    removed.replica.growth.forget_others()
    write(removed, grows_state=True)
    removed.replica.growth.measured = fullness
    cluster.run(5_000)
    assert not removed.replica.leads
