"""A node whose state has diverged replicates and votes, but does not lead."""

from __future__ import annotations

from kvraft.raft.events import StateDiverged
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
