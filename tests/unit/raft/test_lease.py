"""Lease reads: no leader is elected while another holds a lease. Scenarios name their mutants."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from kvraft.raft.configuration import Build
from kvraft.raft.events import Promote, Register, RequestRead, TimePassed, TransferLeadership, Unreachable
from kvraft.raft.settings import Settings
from tests.sim.lease_read_mutants import RAFT
from tests.unit.raft.harness import Cluster, become_leader, heartbeat, heartbeat_response, request_vote

LEASES = Settings(heartbeat_interval_ms=100, lease_reads=True)
HASTY = Settings(election_timeout_ms=50, heartbeat_interval_ms=25)
Scenario = Callable[[], None]
SCENARIOS: dict[str, Scenario] = {}


def catches(*mutants: str) -> Callable[[Scenario], Scenario]:
    def register(scenario: Scenario) -> Scenario:
        SCENARIOS.update(dict.fromkeys(mutants, scenario))
        return scenario

    return register


def started(settings: Settings = LEASES, *, others: dict[int, Settings] | None = None, **options) -> Cluster:
    """Returns a cluster whose leader, node 1, has just completed a round."""
    cluster = Cluster(settings=settings, **options)
    for node_id, own in (others or {}).items():
        restart(cluster, node_id, own)
    cluster.elect(1)
    cluster.pass_ms(200)
    return cluster


def restart(cluster: Cluster, node_id: int, settings: Settings) -> None:
    cluster.crash(node_id)
    cluster[node_id].settings = settings
    cluster.restart(node_id)


def has_lease(cluster: Cluster, node_id: int = 1) -> bool:
    return cluster[node_id].raft.has_lease(cluster[node_id].clock_ms)


def fail_over(cluster: Cluster, *, leader_rate: float = 1.0) -> int:
    """Pauses node 1 and closes its connections. Returns the time until another node leads, by when the lease
    must have ended."""
    cluster.isolate(1)
    start_ms = cluster[1].clock_ms
    for node_id in (2, 3):
        cluster.step(node_id, Unreachable(peer=1))
    for elapsed_ms in range(1, 2_000):
        cluster[1].clock_ms = start_ms + int(elapsed_ms * leader_rate)
        for node_id in (2, 3):
            cluster[node_id].clock_ms += 1
            cluster.step(node_id, TimePassed())
        cluster.deliver_all()
        if cluster.leader is not cluster[1]:
            assert not has_lease(cluster), f"a leader was elected after {elapsed_ms} ms, within the lease"
            return elapsed_ms
    pytest.fail("no leader was elected")


def test_read_under_a_lease_sends_no_message() -> None:
    cluster = started()
    for ticket in range(100):
        cluster.pass_ms(17)
        cluster.read(1, ticket)
        assert cluster.take_sent() == []
    assert [read.index for read in cluster[1].confirmed_reads] == [cluster[1].raft.commit_index] * 100


def test_read_after_the_lease_waits_for_a_round_that_renews_it() -> None:
    cluster = started()
    cluster[1].clock_ms += 270
    cluster.read(1, 7)
    assert not cluster[1].confirmed_reads
    cluster.deliver_all()
    assert cluster[1].confirmed_reads
    assert has_lease(cluster)


def test_leader_without_the_setting_ignores_promises() -> None:
    cluster = started(others={1: Settings()})
    cluster.read(1, 7)
    assert not cluster[1].confirmed_reads


@catches("read lease never expires", "read lease checked at the last turn's time")
def test_failover_takes_no_longer_with_leases() -> None:
    assert fail_over(started()) == fail_over(started(Settings())) == 300


@catches("read lease without a margin for drift")
def test_lease_ends_in_time_on_a_clock_that_is_10_percent_slow() -> None:
    fail_over(started(), leader_rate=0.9)


def test_lease_ends_while_the_monotonic_clock_is_suspended() -> None:
    leader = started()[1]
    leader.raft.set_boot_clock(leader.clock_ms + 270)
    leader.raft.step(RequestRead(ticket=7), leader.clock_ms)
    assert not leader.take_ready().confirmed_reads


@catches("read lease counted from the newest round")
def test_delayed_promise_counts_from_its_own_round() -> None:
    cluster = started()
    cluster.time_out(1)
    cluster.receive(cluster.take_sent()[0])
    (response,) = cluster.take_sent()
    cluster.isolate(1)
    cluster.pass_ms(300)
    cluster.receive(response)
    assert not has_lease(cluster)


@catches("vote during a promise")
def test_promise_outlasts_a_closed_connection() -> None:
    cluster = started(others={3: Settings()})
    assert has_lease(cluster)
    restart(cluster, 3, HASTY)
    fail_over(cluster)


def test_promise_outlasts_a_new_term() -> None:
    cluster = started()
    cluster.receive(heartbeat_response(3, target=2, term=5, round=0))
    cluster.receive(request_vote(3, 2, term=6, last=(9, 5)))
    assert cluster.take_sent() == []


@catches("promise assumed of every follower")
def test_followers_without_the_setting_give_no_lease() -> None:
    assert not has_lease(started(others={2: Settings(), 3: Settings()}))


def test_lease_follows_the_shorter_timeout_of_followers() -> None:
    short = replace(LEASES, election_timeout_ms=200)
    cluster = started()
    for node_id in (2, 3):
        restart(cluster, node_id, short)
    cluster.pass_ms(500)
    assert has_lease(cluster)
    assert fail_over(cluster) == 100


@catches("promise forgotten at a restart", "campaign during a promise")
def test_promise_outlasts_a_restart_with_other_settings() -> None:
    cluster = started(others={3: Settings()})
    restart(cluster, 2, HASTY)
    fail_over(cluster)


@catches("stored promise shortened too early", "promise shortened by a later one")
def test_promise_outlasts_two_restarts() -> None:
    cluster = started(others={3: Settings()})
    restart(cluster, 2, HASTY)
    for _ in range(2):
        cluster.receive(heartbeat(2, term=1))
    restart(cluster, 2, HASTY)
    fail_over(cluster)


def test_stored_promise_is_cleared_once_the_setting_is_removed() -> None:
    cluster = started()
    restart(cluster, 2, Settings())
    cluster.pass_ms(400)
    assert cluster[2].disk.hard_state.promise_ms == 0


@catches("promise before its duration is durable")
def test_follower_promises_only_after_its_disk_write() -> None:
    cluster = started(others={2: Settings(), 3: Settings()})
    restart(cluster, 2, LEASES)
    cluster.writes_at_once = False
    cluster.pass_ms(200)
    assert not has_lease(cluster)
    cluster.complete_writes(2)
    cluster.pass_ms(100)
    assert has_lease(cluster)


@catches(
    "promise below the feature level",
    "promise at an uncommitted level",
    "stored promise cleared during replay",
)
def test_promise_is_stored_only_from_the_committed_feature_level() -> None:
    cluster = started(replace(LEASES, lease_level=6))
    cluster.change(1, Register(node_id=1, incarnation=1, build=Build("new", 1, 6)))
    cluster.receive(cluster.network[0])
    cluster.receive(heartbeat(2, term=1))
    assert cluster[2].raft.configuration.level == 6
    assert cluster[2].disk.hard_state.promise_ms == 0
    cluster.pass_ms(200)
    assert has_lease(cluster)
    cluster.restart(2)
    cluster[2].clock_ms += 300
    cluster.receive(heartbeat(2, term=1))
    assert cluster[2].disk.hard_state.promise_ms == 300


@catches("read lease before the term's first commit")
def test_new_leader_has_no_lease_before_its_first_commit() -> None:
    cluster = Cluster(settings=LEASES)
    become_leader(cluster)
    cluster.time_out(1)
    cluster.receive(replace(heartbeat_response(2, term=1, round=1), promise_ms=300))
    assert not has_lease(cluster)


@catches("read lease kept during a transfer")
def test_transfer_revokes_the_lease_and_does_not_wait_for_it() -> None:
    cluster = started()
    cluster.cut((2, 1), (3, 1))
    cluster.step(1, TransferLeadership(target=2))
    cluster.pass_ms(0)
    assert [node.node_id for node in cluster.leaders] == [1, 2]
    assert not has_lease(cluster)
    assert has_lease(cluster, 2)


@catches("read lease resumed after an aborted transfer")
def test_late_timeout_now_finds_no_lease() -> None:
    cluster = started()
    cluster.step(1, TransferLeadership(target=2))
    (timeout_now,) = cluster.take_sent()
    cluster.pass_ms(2_000)
    cluster.isolate(1)
    cluster.receive(timeout_now)
    cluster.deliver_all()
    assert [node.node_id for node in cluster.leaders] == [1, 2]
    assert not has_lease(cluster)


def test_transfer_that_never_sends_timeout_now_keeps_the_lease() -> None:
    cluster = started()
    cluster.isolate(2)
    cluster.propose(1)
    cluster.step(1, TransferLeadership(target=2))
    cluster.pass_ms(1_000)
    assert has_lease(cluster)


@catches("read lease counts non-voters")
def test_promise_of_a_learner_does_not_count() -> None:
    assert not has_lease(started(learners=[4], others={2: Settings(), 3: Settings()}))


@catches("read lease by the committed configuration")
def test_lease_needs_a_majority_of_the_latest_configuration() -> None:
    cluster = started(learners=[4], others={3: Settings(), 4: Settings()})
    assert has_lease(cluster)
    cluster.change(1, Promote(node_id=4))
    assert not has_lease(cluster)


@pytest.mark.parametrize("name", RAFT)
def test_lease_read_mutant_is_caught(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    RAFT[name](monkeypatch)
    with pytest.raises(AssertionError):
        SCENARIOS[name]()
