"""Slow disks cause slow service, and neither an outage nor a series of elections."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest

from kvraft.api.reasons import Reason
from kvraft.node.protocols.forwarding import ChangeRequest
from kvraft.raft.configuration import Configuration
from kvraft.raft.messages import Heartbeat
from kvraft.v1 import cluster_pb2
from tests.sim.clients import EVERYTHING, Call
from tests.sim.history import Operation, Outcome, Put
from tests.sim.host import Host
from tests.sim.monitor import failed_checks, is_serving
from tests.sim.progress import ProgressRun
from tests.sim.slow_disk_mutants import MUTANTS
from tests.sim.slow_disks import slow_down
from tests.sim.test_progress import FIVE, THREE, lasting_alarms, transfers
from tests.sim.timeline import MS_US, SECOND_US
from tests.unit.raft import test_races

pytestmark = pytest.mark.acceptance
ERRATIC = (0, 0, 0, 500)


class Writer:
    """Puts one key after another at a node, and never retries."""

    def __init__(self, run: ProgressRun, host: Host, pause_ms: int = 100) -> None:
        self._run, self._host, self._pause_ms = run, host, pause_ms
        self.outcomes: set[Outcome] = set()
        self._put()

    def _put(self) -> None:
        run, host = self._run, self._host
        operation = run.recorder.invoke(0, host, Put(b"key", b"%d" % len(run.recorder.operations)))
        Call(run.world, run.recorder, host, operation, 60 * SECOND_US, self._ended)

    def _ended(self, operation: Operation) -> None:
        self.outcomes.add(operation.outcome)
        self._run.timeline.after(self._pause_ms * MS_US, self._put)


def cluster(seed: int = THREE, **settings: int) -> ProgressRun:
    return ProgressRun(seed, is_idle=True, **settings)


def change(run: ProgressRun, request: ChangeRequest, seconds: float):
    outcomes = []
    run.leader.replica.members.request_change(request, outcomes.append)
    run.wait(seconds)
    return outcomes[0]


def term_of(run: ProgressRun) -> int:
    return max(host.replica.raft.term for host in run.hosts if host.is_up)


@pytest.mark.parametrize("fsync_ms", [700, 6_000])
def test_slow_disks_everywhere_fail_no_write_and_cause_no_election(fsync_ms) -> None:
    run = cluster()
    slow_down(run.hosts, fsync_ms)
    run.wait(4 + fsync_ms / 1000)
    writers = [Writer(run, host) for host in run.hosts]
    run.wait(5 * fsync_ms / 1000)
    assert [writer.outcomes for writer in writers] == [{Outcome.DONE}] * 3
    assert (term_of(run), run.ever_unhealthy) == (1, set())


@pytest.mark.parametrize(
    ("seed", "fsyncs_ms"),
    [(THREE, (700, 700)), (THREE, (0, 3_000)), (FIVE, (2_000,) * 4), (FIVE, (0, 0, 3_000, 3_000))],
)
def test_one_election_replaces_a_dead_leader(seed, fsyncs_ms) -> None:
    run = cluster(seed)
    leader, followers = run.leader, run.followers
    for host, fsync_ms in zip(followers, fsyncs_ms, strict=True):
        slow_down([host], fsync_ms)
    leader.crash("for good")
    run.wait(1 + 3 * max(fsyncs_ms) / 1000)
    assert any(host.leads for host in followers)
    assert term_of(run) == 2


def test_one_node_campaigns_once_the_latency_is_known() -> None:
    run = cluster(FIVE)
    slow_down(run.hosts, 2_000)
    run.wait(7)
    leader, followers = run.leader, run.followers
    run.mute(leader)  # unlike a crash, this leaves the followers to their random timeouts
    run.wait(10)
    assert term_of(run) == 2
    assert {host.replica.raft.hard_state.voted_for for host in followers} == {run.leader.node_id}


def test_an_election_on_slow_disks_fails_no_call_and_no_health_check() -> None:
    run, reads = cluster(), []
    slow_down(run.hosts, 3_000)
    run.wait(7)
    leader, followers = run.leader, run.followers
    leader.crash("for good")
    run.wait(0.5)
    writers = [Writer(run, host) for host in followers]
    for host in followers:
        Call(
            run.world,
            run.recorder,
            host,
            run.recorder.invoke(0, host, EVERYTHING),
            60 * SECOND_US,
            reads.append,
        )
    run.wait(18)
    assert [writer.outcomes for writer in writers] == [{Outcome.DONE}] * 2
    assert ([read.outcome for read in reads], run.ever_unhealthy) == ([Outcome.DONE] * 2, set())


@pytest.mark.parametrize("seed", [FIVE, 39, 41, 86])
def test_a_cluster_restarts_on_slow_disks(seed) -> None:
    run = cluster(seed)
    slow_down(run.hosts, 2_000)
    for host in run.hosts:
        host.crash("with others")
        host.boot()
    run.wait(13)  # allows for one split vote
    assert all(map(is_serving, run.hosts))


@pytest.mark.parametrize("seed", [39, 41])
def test_rivals_let_the_first_candidate_win(seed) -> None:
    """After a restart the latency is unknown, so several nodes become candidates."""
    run = cluster(seed)
    slow_down(run.hosts, 2_000)
    for host in run.hosts:
        host.crash("with others")
        host.boot()
    run.wait(8)
    assert term_of(run) == 2
    assert all(map(is_serving, run.hosts))


@pytest.mark.parametrize("fsync_ms", [700, 3_000])
def test_a_transfer_and_a_removal_succeed_on_slow_disks_under_load(fsync_ms) -> None:
    run = cluster()
    slow_down(run.hosts, fsync_ms)
    writers = [Writer(run, run.leader, pause_ms) for pause_ms in (10, 300, 500)]
    run.wait(2 * fsync_ms / 1000 + 1)
    removed, heir = run.followers
    change(run, cluster_pb2.TransferLeadershipRequest(member_id=heir.node_id), 8 * fsync_ms / 1000)
    assert (run.leader, term_of(run)) == (heir, 2)
    assert [writer.outcomes for writer in writers] == [{Outcome.DONE}] * 3
    outcome = change(run, cluster_pb2.RemoveMemberRequest(member_id=removed.node_id), 3 * fsync_ms / 1000)
    assert isinstance(outcome, Configuration)


def test_a_rewrite_begins_although_each_flush_outlasts_the_flush_interval() -> None:
    run = cluster(flush_interval_ms=500)
    slow_down(run.hosts, 700)
    for pause_ms in (10, 300, 500):
        Writer(run, run.leader, pause_ms)
    run.wait(3)
    run.leader.replica.maintenance.want_rewrite()
    run.wait(5)
    assert run.report.events["state rewritten"] == 1


def test_a_voter_that_is_about_as_slow_as_the_others_keeps_up() -> None:
    run = cluster()
    leader, (slower, _) = run.leader, run.followers
    slow_down(run.hosts, 2_000)
    slow_down([slower], 3_000)
    for pause_ms in (10, 300, 500):
        Writer(run, leader, pause_ms)
    run.wait(4)
    for _ in range(20):
        run.wait(0.5)
        assert leader.replica.raft.keeps_up(slower.node_id)


@pytest.mark.parametrize("is_idle", [False, True])
def test_nodes_stay_in_service_and_raise_alarms_while_all_disks_stall(is_idle) -> None:
    run = ProgressRun(THREE, is_idle=is_idle)
    for host in run.hosts:
        run.stall_disk(host)
    assert lasting_alarms(run, run.leader) == {("disk-stalled", host.node_id) for host in run.hosts}
    assert [failed_checks(host) for host in run.hosts] == [set()] * 3
    for host in run.hosts:
        host.disk.heal()
    run.wait(2)
    assert term_of(run) == 1
    assert is_idle or not run.ever_unhealthy


def test_a_single_voter_with_a_stalled_disk_is_not_ready() -> None:
    run = cluster()
    leader = run.leader
    for host in run.hosts:
        if host is not leader:
            change(run, cluster_pb2.RemoveMemberRequest(member_id=host.node_id), 2)
    assert leader.replica.raft.configuration.voters == (leader.node_id,)
    run.stall_disk(leader)
    Writer(run, leader)
    run.wait(4)
    assert "disk" in failed_checks(leader)


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_follower_of_an_older_leader_leaves_service_only_if_the_others_commit(is_shared) -> None:
    run = cluster()
    leader, follower, send = run.leader, run.followers[0], run.leader.send
    leader.send = lambda each: send(
        replace(each, disk_ms=0, fastest_disk_ms=0) if isinstance(each, Heartbeat) else each
    )
    run.wait(0.5)
    for host in run.hosts if is_shared else [follower]:
        run.stall_disk(host)
    Writer(run, leader)
    run.wait(4)
    assert is_serving(follower) is is_shared


def test_an_idle_leader_does_not_hand_over_to_an_untested_disk() -> None:
    run = cluster()
    for host in run.hosts:
        run.stall_disk(host)
        host.disk.written_us = 0 if host.leads else run.timeline.now_us
    run.wait(15)
    assert term_of(run) == 1


@pytest.mark.parametrize("fsync_ms", [150, 1_500])
def test_a_slow_follower_is_out_of_service_but_serves_its_callers(fsync_ms) -> None:
    run = cluster()
    slow_down([slow := run.followers[0]], fsync_ms)
    writer = Writer(run, slow)
    Writer(run, run.leader)
    run.wait(22)
    assert (is_serving(slow), writer.outcomes) == (False, {Outcome.DONE})


def test_a_follower_whose_writes_take_seconds_serves_its_callers_after_the_first() -> None:
    run = cluster()
    slow_down([slow := run.followers[0]], 3_000)
    Writer(run, run.leader)
    run.wait(10)
    writer = Writer(run, slow)
    run.wait(15)
    assert writer.outcomes == {Outcome.DONE}


def test_a_follower_that_turns_slow_ends_its_watches_once() -> None:
    run, ended = cluster(), []
    slow_down([slow := run.followers[0]], 150)
    slow.replica.watches._streams = [SimpleNamespace(end=lambda reason, _: ended.append(reason))]
    run.wait(30)
    assert (ended, slow.replica.watches.is_shut) == ([Reason.SHUTTING_DOWN], False)


@pytest.mark.parametrize("pause_ms", [100, 1_000, 60_000])
def test_a_leader_with_an_erratic_disk_hands_over_to_the_fast_voter(pause_ms) -> None:
    run = cluster()
    leader, (erratic, fast) = run.leader, run.followers
    slow_down([leader, erratic], *ERRATIC)
    Writer(run, leader, pause_ms)
    assert (transfers(run, 45 if pause_ms > 1_000 else 20), run.leader) == (1, fast)


@pytest.mark.parametrize("pause_ms", [500, 60_000])
def test_leadership_stays_when_all_disks_are_erratic(pause_ms) -> None:
    run = cluster()
    for position, host in enumerate(run.hosts):
        slow_down([host], *ERRATIC[position:], *ERRATIC[:position])
    Writer(run, run.leader, pause_ms)
    assert transfers(run, 45) == 0


def test_one_slow_write_of_an_idle_leader_causes_no_transfer() -> None:
    run = cluster()
    heal = slow_down([run.leader], 1_500)
    run.wait(3.3)
    heal()
    assert transfers(run, 25) == 0


@pytest.mark.parametrize(("fsync_ms", "transfers_max"), [(200, 1), (1_500, 2), (5_000, 3)])
def test_slowness_that_follows_the_leader_stops_the_transfers(fsync_ms, transfers_max) -> None:
    run = cluster()

    def follow(leader: Host, _: object = None) -> None:
        slow_down(run.hosts, 0)
        slow_down([leader], fsync_ms)

    run.world.on_elected = follow
    follow(run.leader)
    Writer(run, run.leader, 500)
    assert 1 <= transfers(run, 60) <= transfers_max


def test_a_successor_that_was_fast_hands_over_when_its_own_disk_turns_slow() -> None:
    run = cluster()
    Writer(run, run.leader, 500)
    for _ in range(2):
        heal = slow_down([run.leader], 200)
        assert transfers(run, 30) == 1
        heal()


SCENARIOS = {
    "a stall of all is overlooked": test_races.test_leader_whose_disk_stalls_just_before_the_others_stays,
    "a candidate campaigns again while it writes": lambda: test_one_election_replaces_a_dead_leader(
        FIVE, (2_000,) * 4
    ),
    "late votes do not count": lambda: test_one_election_replaces_a_dead_leader(THREE, (0, 3_000)),
    "a voter campaigns while the candidate writes": test_one_node_campaigns_once_the_latency_is_known,
    "a candidate yields before its votes are due": lambda: test_rivals_let_the_first_candidate_win(39),
    "votes are requested once": lambda: test_one_election_replaces_a_dead_leader(THREE, (0, 3_000)),
    "a voter grants pre-votes while it writes": lambda: test_one_election_replaces_a_dead_leader(
        FIVE, (0, 0, 3_000, 3_000)
    ),
    "a transfer has a fixed timeout": lambda: test_a_transfer_and_a_removal_succeed_on_slow_disks_under_load(
        3_000
    ),
    "keeping up has a fixed timeout": test_a_voter_that_is_about_as_slow_as_the_others_keeps_up,
    "requests have fixed timeouts": test_an_election_on_slow_disks_fails_no_call_and_no_health_check,
    "health has fixed timeouts": test_an_election_on_slow_disks_fails_no_call_and_no_health_check,
    "a shared stall is a fault": lambda: test_nodes_stay_in_service_and_raise_alarms_while_all_disks_stall(
        False
    ),
    "an idle leader leaves at once": test_an_idle_leader_does_not_hand_over_to_an_untested_disk,
    "a slow follower refuses calls": lambda: test_a_slow_follower_is_out_of_service_but_serves_its_callers(
        150
    ),
    "a disk's delay is a median": lambda: test_a_leader_with_an_erratic_disk_hands_over_to_the_fast_voter(
        1_000
    ),
    "slowness is not inherited": lambda: test_slowness_that_follows_the_leader_stops_the_transfers(200, 1),
    "slowness is inherited for good": test_a_successor_that_was_fast_hands_over_when_its_own_disk_turns_slow,
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", MUTANTS)
def test_a_mutant_of_the_handling_of_slow_disks_is_caught(name, monkeypatch) -> None:
    MUTANTS[name](monkeypatch)
    with pytest.raises((AssertionError, ValueError)):  # the latter without a leader
        SCENARIOS[name]()
