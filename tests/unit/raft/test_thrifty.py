"""A busy leader sends to a majority immediately, and to the other followers periodically."""

from __future__ import annotations

import pytest

from kvraft.raft.events import CommitWanted, Propose
from kvraft.raft.messages import AppendEntries
from kvraft.raft.thrifty import BYTES_MAX
from kvraft.raft.types import NodeId
from tests.unit.raft.harness import Cluster

THRIFT_MS = 10


def busy(nodes: int = 3) -> Cluster:
    """Node 1 leads and has just completed a write and a read. Lower IDs responded first."""
    cluster = Cluster(nodes, thrift_ms=THRIFT_MS)
    cluster.elect(1)
    cluster.pass_ms(2 * THRIFT_MS)
    cluster.propose(1)
    cluster.read(1, 1)
    cluster.deliver_all()
    return cluster


def asked(cluster: Cluster) -> list[int]:
    """Delivers the messages in flight, and returns their targets."""
    sent = cluster.take_sent()
    for message in sent:
        cluster.deliver(message)
    cluster.deliver_all()
    return [message.target for message in sent]


def confirmed(cluster: Cluster) -> list[int]:
    return [read.ticket for read in cluster[1].confirmed_reads]


@pytest.mark.parametrize(("nodes", "majority"), [(3, [2]), (5, [2, 3])])
def test_request_soon_after_a_broadcast_goes_only_to_a_majority(nodes: int, majority: list[int]) -> None:
    cluster = busy(nodes)
    cluster.propose(1)
    assert asked(cluster) == majority
    assert cluster[1].raft.commit_index == 3
    cluster.read(1, 2)
    assert asked(cluster) == majority
    assert confirmed(cluster) == [1, 2]


def test_request_after_an_idle_period_is_broadcast() -> None:
    cluster = busy()
    cluster.pass_ms(THRIFT_MS)
    cluster.propose(1)
    assert asked(cluster) == [2, 3]
    cluster.read(1, 2)
    assert asked(cluster) == [2, 3]


def test_large_entry_is_broadcast() -> None:
    cluster = busy()
    cluster.propose(1, bytes(BYTES_MAX + 1))
    assert asked(cluster) == [2, 3]


def test_deferred_follower_gets_one_batch_within_the_interval() -> None:
    cluster = busy()
    for _ in range(3):
        cluster.propose(1)
        cluster.deliver_all()
    assert cluster[1].raft.deadline_ms == cluster[1].clock_ms + THRIFT_MS
    cluster.time_out(1)
    (message,) = cluster.take_sent()
    assert isinstance(message, AppendEntries)
    assert (message.target, len(message.entries)) == (3, 3)


def test_crash_of_the_fastest_follower_causes_one_delay() -> None:
    cluster = busy()
    cluster.crash(2)
    cluster.propose(1)
    cluster.read(1, 2)
    cluster.pass_ms(THRIFT_MS - 1)
    assert (cluster[1].raft.commit_index, confirmed(cluster)) == (2, [1])
    cluster.pass_ms(1)
    assert (cluster[1].raft.commit_index, confirmed(cluster)) == (3, [1, 2])
    for number in (3, 4):
        cluster.propose(1)
        cluster.read(1, number)
        cluster.deliver_all()
        assert (cluster[1].raft.commit_index, confirmed(cluster)[-1]) == (number + 1, number)


def test_follower_with_waiting_clients_is_not_deferred() -> None:
    cluster = busy()
    cluster.step(1, Propose(ticket=0, data=b"x"), CommitWanted(peer=NodeId(3)))
    assert asked(cluster) == [2, 3]
    cluster[1].progress(3).follows_commits = True
    cluster.propose(1)
    assert asked(cluster) == [2, 3]
