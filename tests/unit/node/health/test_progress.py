"""When a stalled disk is the fault of one node."""

from __future__ import annotations

from kvraft.raft.events import Remove
from kvraft.raft.types import Fault
from tests.unit.node.replica.test_expiry import Cluster, Member


def remove(cluster: Cluster, member: Member) -> None:
    cluster.leader.replica.change_membership(Remove(node_id=member.replica.node_id), lambda _: None)
    cluster.run(100)


def stall_all_disks(cluster: Cluster) -> None:
    for member in cluster.members.values():
        member.replica.health.start(lambda: None)
        member.replica.health.test_write = object()
    cluster.run(4_000)
    leader = cluster.leader.replica
    assert leader.leads
    assert leader.health.is_write_overdue
    assert len(leader.raft.configuration.voters) == 1


def test_the_stalled_disk_of_a_single_voter_is_a_fault() -> None:
    cluster = Cluster()
    for member in cluster.members.values():
        if member is not cluster.leader:
            remove(cluster, member)
    stall_all_disks(cluster)
    assert cluster.leader.replica.health.fault is Fault.DISK_STALLED


def test_a_leader_that_is_being_removed_compares_its_disk_with_the_last_voters() -> None:
    cluster = Cluster()
    remove(cluster, next(each for each in cluster.members.values() if each is not cluster.leader))
    cluster.loses_entries = True
    remove(cluster, cluster.leader)
    stall_all_disks(cluster)
    assert cluster.leader.replica.health.fault is None


def test_a_follower_expects_its_leaders_stall_of_a_successor_but_not_of_a_vote() -> None:
    cluster = Cluster()
    for member in cluster.members.values():
        member.replica.health.start(lambda: None)
    cluster.run(1_000)
    follower = next(each for each in cluster.members.values() if each is not cluster.leader).replica
    cluster.leader.replica.health.test_write = object()
    cluster.run(1_500)
    state = follower.raft._state
    assert state.disk_ms >= 1_000
    assert state.voter_disk_ms < 100
