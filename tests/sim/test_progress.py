"""Nodes and links that half work: callers are served, the cause is named, and a slow leader hands over."""

from __future__ import annotations

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.health import latency, leader_transfers
from kvraft.node.health.progress import Health
from kvraft.node.replica.alarms import Alarms, name_of
from kvraft.server.delays import delays_ms
from kvraft.v1 import cluster_pb2
from tests.sim.history import Violation
from tests.sim.monitor import failed_checks, is_serving
from tests.sim.progress import ProgressRun
from tests.sim.slow_disks import slow_down

THREE, FIVE = 1, 6
"""Seeds of clusters with this many voters."""
FSYNC_200_MS = 250


def lasting_alarms(run: ProgressRun, host) -> set[tuple[str, int]]:
    alarms = Alarms(host.replica)
    for _ in range(24):
        run.wait(0.5)
        found = alarms.evaluate(host.now_ms(), host.wall_ms())
    return {(name_of(alarm.kind), alarm.member_id) for alarm in found if "clock" not in alarm.message}


def change(run: ProgressRun, request):
    outcomes = []
    run.leader.replica.members.request_change(request, outcomes.append)
    run.wait(2)
    return outcomes[0]


@pytest.mark.acceptance
@pytest.mark.parametrize("seed", [THREE, pytest.param(FIVE, marks=pytest.mark.release)])
@pytest.mark.parametrize(
    ("fault", "role", "check", "alarm"),
    [
        ("isolate", "leader", "leader", "no-leader"),
        ("isolate", "follower", "leader", "no-leader"),
        ("deafen", "leader", "leader", "no-leader"),
        ("mute", "leader", "leader", "leader-unreachable"),
        ("mute", "follower", "leader", "leader-unreachable"),
        ("cut_from_leader", "follower", "leader", "no-leader"),
        ("stall_disk", "leader", "disk", "disk-stalled"),
        ("stall_disk", "follower", "disk", "disk-stalled"),
        ("thin_link", "follower", "caught-up", "member-behind"),
    ],
)
def test_callers_are_served_and_a_lasting_fault_is_named(seed, fault, role, check, alarm) -> None:
    run = ProgressRun(seed)
    victim = run.leader if role == "leader" else run.followers[0]
    heal = getattr(run, fault)(victim)
    run.check_progress()
    run.check_progress()
    assert check in failed_checks(victim)
    assert not is_serving(victim)
    assert lasting_alarms(run, victim) == {(alarm, victim.node_id)}
    assert run.ever_unhealthy == {victim}, "an election must not empty the load balancer"
    heal()
    run.check_safety()
    assert failed_checks(victim) == set()


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_callers_leave_a_stalled_disk(role) -> None:
    run = ProgressRun(THREE)
    run.stall_disk(run.leader if role == "leader" else run.followers[0])
    run.check_progress()


def test_a_leader_whose_flush_stalls_hands_over_when_its_memory_is_used_up() -> None:
    run = ProgressRun(THREE, memory_bytes_max=8_000, flush_bytes=500)
    victim = run.leader
    victim.disk.flush_slowness = 1e6
    while victim.replica.has_memory:
        run.wait(0.1)
    run.check_progress()
    assert "disk" in failed_checks(victim)


def test_a_lasting_refusal_does_not_keep_the_frames_of_rejected_calls() -> None:
    run = ProgressRun(THREE, is_idle=True)
    run.isolate(victim := run.followers[0])
    run.wait(5)
    with pytest.raises(RequestError):
        raise victim.replica.health.refusal
    run.wait(1)
    assert victim.replica.health.refusal.__traceback__ is None


def test_writes_keep_waiting_while_all_disks_stall() -> None:
    run = ProgressRun(THREE)
    for host in run.hosts:
        run.stall_disk(host)
    run.wait(4)
    assert [host.replica.health.refusal for host in run.hosts] == [None] * 3


@pytest.mark.parametrize(("round_trip_ms", "election_ms"), [(400, 600), (400, 4_000), (1_200, 12_000)])
def test_distant_nodes_stay_healthy_and_serve_reads(round_trip_ms, election_ms) -> None:
    run, outcomes = ProgressRun(THREE, is_idle=True, leaderless_timeout_ms=election_ms), []
    run.set_round_trip(round_trip_ms)
    assert transfers(run, 40) == 0
    assert not run.ever_unhealthy
    for host in run.hosts:
        host.replica.read(now_ms=host.now_ms(), on_fresh=outcomes.append)
    run.wait(5)
    assert outcomes == [None] * 3


def test_followers_serve_reads_and_blame_no_network_while_all_disks_are_full() -> None:
    run = ProgressRun(THREE)
    for host in run.hosts:
        host.disk.log_is_full = True
    assert {name for name, _ in lasting_alarms(run, run.leader)} == {"no-space"}
    assert [failed_checks(host) for host in run.hosts] == [set()] * 3


def test_a_restarted_follower_is_not_serving_until_it_has_caught_up() -> None:
    run = ProgressRun(THREE)
    (victim := run.followers[0]).crash("for a restart")
    run.wait(3)
    victim.boot()
    heal = run.stall_disk(victim)
    run.wait(1.5)
    assert (failed_checks(victim), is_serving(victim)) == ({"caught-up"}, False)
    heal()
    run.wait(1)
    assert (failed_checks(victim), is_serving(victim)) == (set(), True)


def test_a_stalled_voter_of_an_idle_cluster_does_not_count_toward_the_quorum() -> None:
    run = ProgressRun(THREE, is_idle=True)
    leader, (stalled, healthy) = run.leader, run.followers
    stalled.replica.health.test_write = object()
    assert lasting_alarms(run, leader) == {("disk-stalled", stalled.node_id)}
    refusal = change(run, cluster_pb2.RemoveMemberRequest(member_id=healthy.node_id))
    assert refusal.reason is Reason.MAJORITY_AT_RISK
    change(run, cluster_pb2.TransferLeadershipRequest(member_id=stalled.node_id))
    assert (run.leader, run.report.events["leader elected"]) == (leader, 1)


def test_a_leader_with_a_closed_peer_port_is_reported_and_replaced() -> None:
    run = ProgressRun(THREE, is_idle=True)
    leader, followers = run.leader, run.followers
    run.close_peer_port(leader)
    assert lasting_alarms(run, leader) == {("leader-unreachable", host.node_id) for host in followers}
    run.wait(5)
    assert run.leader in followers


def transfers(run: ProgressRun, seconds: int) -> int:
    before = run.report.events["leader elected"]
    run.wait(seconds)
    return run.report.events["leader elected"] - before


def test_a_leader_with_a_slow_disk_hands_over_once_despite_its_priority() -> None:
    run = ProgressRun(THREE, is_idle=True)
    slow = run.leader
    change(
        run,
        cluster_pb2.UpdateMemberRequest(member_id=slow.node_id, labels={"priority": "2"}, set_labels=True),
    )
    slow.disk.slowness = FSYNC_200_MS
    assert [transfers(run, seconds) for seconds in (9, 11, 70)] == [0, 1, 0]
    slow.disk.heal()
    assert (transfers(run, 15 + 40), run.leader) == (1, slow), "a disk's delay is its mean over 15 s"


def test_a_slow_former_leader_sends_its_callers_away_within_30_seconds() -> None:
    run = ProgressRun(THREE, is_idle=True)
    slow = run.leader
    slow_down([slow], 200)
    run.wait(28)
    assert not is_serving(slow)
    assert slow.replica.health.refusal is None
    slow.disk.heal()
    run.wait(3 + 5)  # until an idle node tests its disk, and then until the slow writes no longer count
    assert is_serving(slow)


def test_leadership_stays_when_all_disks_are_slow() -> None:
    run = ProgressRun(THREE, is_idle=True)
    for host in run.hosts:
        host.disk.slowness = FSYNC_200_MS
    assert (transfers(run, 60), run.ever_unhealthy) == (0, set())


def test_nodes_that_starve_only_as_leaders_do_not_take_turns() -> None:
    run = ProgressRun(THREE, is_idle=True)
    run.world.cpu_delay_s = lambda host: 0.1 if host.leads else 0.0
    assert [transfers(run, seconds) for seconds in (40, 60)] == [2, 0]


def test_the_own_work_of_a_saturated_leader_is_no_delay() -> None:
    assert delays_ms(write_s=0.08, late_s=0.2, cpu_s=0.2) == (0, 0)
    assert delays_ms(write_s=0.2, late_s=0.0, cpu_s=0.01) == (200, 0)
    assert delays_ms(write_s=0.001, late_s=0.15, cpu_s=0.02) == (0, 150)


def stalled_follower() -> None:
    test_callers_are_served_and_a_lasting_fault_is_named(
        THREE, "stall_disk", "follower", "disk", "disk-stalled"
    )


MUTANTS = {
    "only finished writes count": (Health, "_is_disk_stalled", lambda *_: False, stalled_follower),
    "a stalled node keeps its callers": (Health, "_update_refusal", lambda *_, **__: None, stalled_follower),
    "a slow leader stays": (
        leader_transfers,
        "is_slower",
        lambda *_: False,
        test_a_leader_with_a_slow_disk_hands_over_once_despite_its_priority,
    ),
    "slowness is absolute": (
        latency,
        "SLOW_FACTOR",
        0,
        test_leadership_stays_when_all_disks_are_slow,
    ),
    "starvation is forgotten": (
        leader_transfers,
        "STARVED_MEMORY_MS",
        0,
        test_nodes_that_starve_only_as_leaders_do_not_take_turns,
    ),
}


@pytest.mark.sampled
@pytest.mark.acceptance
@pytest.mark.parametrize("name", MUTANTS)
def test_a_mutant_of_health_or_leader_transfers_is_caught(name, monkeypatch) -> None:
    *patch, scenario = MUTANTS[name]
    monkeypatch.setattr(*patch)
    with pytest.raises((Violation, AssertionError)):
        scenario()
