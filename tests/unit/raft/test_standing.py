"""A node whose state has diverged replicates and votes, and leads only to pass on its log."""

from __future__ import annotations

import pytest

from kvraft.raft.events import AddLearner, Promote, Remove, StateDiverged
from kvraft.raft.ready import Refusal
from kvraft.raft.types import Standing
from tests.unit.raft.harness import Cluster


def test_diverged_leader_transfers_leadership_and_does_not_lead_again() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.step(1, StateDiverged())
    cluster.pass_ms(5_000)
    assert cluster.leader.node_id != 1
    cluster.isolate(cluster.leader.node_id)
    cluster.pass_ms(5_000)
    cluster.heal()
    cluster.pass_ms(5_000)
    assert cluster.leader.node_id != 1


def test_diverged_leader_without_a_successor_steps_down() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.isolate(1)
    cluster.step(1, StateDiverged())
    cluster.pass_ms(700)
    assert 1 not in {leader.node_id for leader in cluster.leaders}


def test_diverged_node_votes_and_counts_toward_commits() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.step(2, StateDiverged())
    cluster.pass_ms(500)
    cluster.isolate(3)
    cluster.propose(1, b"x")
    cluster.pass_ms(500)
    assert cluster[1].raft.commit_index == cluster[1].raft.last_log_index
    cluster.heal()
    cluster.pass_ms(500)
    cluster.crash(1)
    cluster.pass_ms(5_000)
    assert cluster.leader.node_id == 3, "with the vote of node 2"


def test_diverged_node_is_not_a_transfer_target() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.step(2, StateDiverged())
    cluster.pass_ms(500)
    cluster.isolate(3)
    cluster.step(1, StateDiverged())
    cluster.pass_ms(5_000)
    assert not cluster.leaders
    cluster.heal()
    cluster.pass_ms(5_000)
    assert cluster.leader.node_id == 3


def test_divergence_survives_a_restart() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.step(2, StateDiverged())
    cluster.pass_ms(500)
    cluster.crash(2)
    cluster.restart(2)
    assert cluster[2].raft.standing is Standing.DIVERGED


def with_the_last_entry_only_on_fenced_voters(voters: int) -> Cluster:
    """Node 1 commits an entry with the smallest majority, whose other voters are fenced, and is then lost."""
    cluster, quorum = Cluster(voters), voters // 2 + 1
    cluster.elect(1)
    cluster.pass_ms(500)
    for node_id in range(2, quorum + 1):
        cluster.step(node_id, StateDiverged())
    for node_id in range(quorum + 1, voters + 1):
        cluster.isolate(node_id)
    cluster.propose(1, b"acknowledged")
    cluster.pass_ms(500)
    assert cluster[1].raft.commit_index == 2
    cluster.crash(1)
    cluster.heal()
    return cluster


@pytest.mark.parametrize("voters", [3, 5])
def test_a_fenced_voter_passes_on_an_entry_that_no_sound_voter_has(voters: int) -> None:
    cluster = with_the_last_entry_only_on_fenced_voters(voters)
    if voters == 5:
        cluster.crash(4)
    for _ in range(500):
        cluster.pass_ms(10)
        assert not cluster[2].raft.leads
        assert cluster[2].raft.leader_id != 2
    assert cluster.leader.node_id == voters
    assert cluster.leader.disk.entries(2, 2, 1_000)[0].data == b"acknowledged"
    assert cluster.leader.raft.commit_index == cluster.leader.raft.last_log_index


def test_a_fenced_leader_appends_nothing_and_steps_down_without_its_successor() -> None:
    cluster = with_the_last_entry_only_on_fenced_voters(5)
    for _ in range(5_000):
        if not cluster.leaders:
            cluster.pass_ms(1)
    leader = cluster.leader
    last_index = leader.raft.last_log_index
    cluster.propose(leader.node_id)
    assert cluster.change(leader.node_id, Remove(node_id=1)) is Refusal.TRANSFERRING
    assert leader.raft.last_log_index == last_index
    cluster.crash(4)
    cluster.crash(5)
    cluster.restart(1)
    cluster.step(1, StateDiverged())
    cluster.pass_ms(3_000)
    assert not cluster.leaders


def test_a_fenced_voter_passes_on_the_promotion_of_its_successor() -> None:
    cluster = Cluster(2)
    cluster.elect(1)
    cluster.step(2, StateDiverged())
    cluster.pass_ms(500)
    cluster.change(1, AddLearner(client_address="n3:1", peer_address="n3:2"))
    cluster.start(3)
    cluster.pass_ms(2_000)
    cluster.isolate(3)
    cluster.change(1, Promote(node_id=3))
    cluster.pass_ms(300)
    cluster.crash(1)
    cluster.heal()
    assert 3 not in cluster[3].raft.configuration.voters
    cluster.pass_ms(5_000)
    assert cluster.leader.node_id == 3


def test_a_sound_voter_with_the_whole_log_wins_the_first_election() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.step(2, StateDiverged())
    cluster.pass_ms(500)
    cluster.crash(1)
    cluster.pass_ms(5_000)
    assert (cluster.leader.node_id, cluster.leader.raft.term) == (3, 2)


@pytest.mark.parametrize("obstacle", ["it is fenced", "it needs a snapshot"])
def test_a_fenced_voter_starts_no_election_if_the_other_cannot_take_over(obstacle: str) -> None:
    cluster = with_the_last_entry_only_on_fenced_voters(3)
    if obstacle == "it is fenced":
        cluster.step(3, StateDiverged())
    else:
        cluster.flush_and_compact(2)
    cluster.pass_ms(10_000)
    assert [cluster[each].raft.term for each in (2, 3)] == [1, 1]


def test_a_fenced_single_voter_starts_no_election() -> None:
    cluster = Cluster(1)
    cluster.elect(1)
    cluster.step(1, StateDiverged())
    cluster.pass_ms(10_000)
    assert (cluster.leaders, cluster[1].raft.term) == ([], 1)


def test_the_last_sound_voter_is_not_removed() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.step(2, StateDiverged())
    cluster.step(3, StateDiverged())
    cluster.pass_ms(2_000)
    assert cluster.change(1, Remove(node_id=1)) is Refusal.ONLY_FENCED_VOTERS
