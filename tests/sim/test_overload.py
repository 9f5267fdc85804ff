"""What callers get from a cell whose nodes are offered more than they can apply."""

from __future__ import annotations

from statistics import median

import pytest

from kvraft.node.replica.alarms import Alarms, name_of
from kvraft.node.settings import NodeSettings
from kvraft.raft.settings import Settings
from tests.sim import overload_mutants
from tests.sim.overload import Calls
from tests.sim.simulation import Simulation
from tests.sim.timeline import MS_US, SECOND_US

SEED = 2
WORK_US = 3_000
"""A thousand times the real cost, so that few commands are an overload."""


class Cell:
    """Nodes with the default timeouts, and a leader."""

    def __init__(self) -> None:
        simulation = Simulation(SEED, duration_s=120)
        self.world, self.timeline = simulation.world, simulation.timeline
        simulation._workload.stop()
        self.world.work_us, self.world.agreement = WORK_US, None
        self.world.settings, self.world.raft_settings = (
            NodeSettings(turn_work_max=5, queue_timeout_ms=8_000),
            Settings(),
        )
        self.hosts = list(self.world.hosts.values())
        for host in self.hosts:
            host.boot()
        self.run(3)
        (self.leader,) = [host for host in self.hosts if host.leads]
        self.follower = next(host for host in self.hosts if not host.leads)

    def run(self, seconds: float) -> None:
        self.timeline.run_until(self.timeline.now_us + int(seconds * SECOND_US))

    def latency_ms(self, host, connection: str = "probe") -> int:
        """Returns that of one cheap write, which must succeed."""
        probe = Calls(self.world, connection, 1)
        probe.call(host)
        self.run(2)
        assert probe.outcomes == {"served": 1}
        return probe.latencies_ms["served"][0]

    def keep_calling(self, calls: Calls, host, callers: int) -> None:
        def call() -> None:
            calls.call(host, call)

        for _ in range(callers):
            call()


def flood_is_contained(*, everywhere: bool = False, timeout_ms: int | None = 2_000) -> None:
    cell, seconds = Cell(), 10 if timeout_ms else 20
    flood = Calls(cell.world, "campaign", 10, timeout_ms)
    flood.flood(cell.hosts if everywhere else [cell.leader], seconds * SECOND_US)
    cell.run(seconds - 4)
    assert cell.latency_ms(cell.leader) < 600, "another client"
    assert cell.latency_ms(cell.leader, "campaign") < 600, "a cheap write of the same client"
    assert flood.outcomes["served"] >= 0.7 * seconds * SECOND_US / flood.cost_us
    assert set(flood.outcomes) <= {"served", "late", "OVERLOADED"}
    assert median(flood.latencies_ms["OVERLOADED"]) == 0, "refused at once"
    cell.run(5)
    assert cell.latency_ms(cell.follower) < 100


def test_a_flood_of_the_leader_is_contained() -> None:
    flood_is_contained()


@pytest.mark.acceptance
def test_a_flood_of_all_nodes_is_contained() -> None:
    flood_is_contained(everywhere=True)


@pytest.mark.acceptance
def test_a_flood_without_deadlines_is_contained() -> None:
    flood_is_contained(timeout_ms=None)


def test_callers_that_wait_for_their_responses_are_never_refused() -> None:
    cell = Cell()
    calls = Calls(cell.world, "import", 10, timeout_ms=5_000)
    cell.keep_calling(calls, cell.leader, callers=120)
    cell.run(10)
    assert median(calls.latencies_ms["served"]) > 3_000
    assert set(calls.outcomes) == {"served"}


def test_slow_commits_do_not_limit_the_throughput() -> None:
    cell = Cell()
    for link in cell.world.network.links.values():
        link.delay_us = 120 * MS_US
    calls = Calls(cell.world, "import", 10, timeout_ms=None)
    cell.keep_calling(calls, cell.follower, callers=60)
    cell.run(4)
    calls.outcomes.clear()
    cell.run(10)
    # The follower still pauses whenever the leader reports the lag of a large entry.
    assert calls.outcomes["served"] >= 0.6 * 10 * SECOND_US / calls.cost_us


def test_a_faster_follower_does_not_bury_the_leader() -> None:
    cell = Cell()
    cell.leader.slowdown = 3
    Calls(cell.world, "campaign", 10).flood([cell.follower], 12 * SECOND_US)
    cell.run(10)
    assert cell.latency_ms(cell.leader) < 1_500


def test_the_alarm_names_the_overload_and_no_follower() -> None:
    cell = Cell()
    for host in cell.hosts:
        host.replica.health.start(lambda: None)
    alarms, seen = [Alarms(host.replica) for host in cell.hosts], []
    Calls(cell.world, "campaign", 10).flood([cell.leader], 16 * SECOND_US)
    for _ in range(26):
        cell.run(1)
        found = [each.evaluate(host.now_ms(), 0) for each, host in zip(alarms, cell.hosts, strict=True)]
        seen.append({(name_of(alarm.kind), alarm.member_id) for each in found for alarm in each})
    assert set().union(*seen) == seen[14] == {("overloaded", cell.leader.node_id)}
    assert not seen[-1]


@pytest.mark.sampled
@pytest.mark.acceptance
@pytest.mark.parametrize(
    ("mutant", "scenario"),
    [
        ("UNBOUNDED", flood_is_contained),
        ("NEVER_EARLY", flood_is_contained),
        ("FIRST_COME_FIRST_SERVED", flood_is_contained),
        ("ALWAYS_LIMITED", test_callers_that_wait_for_their_responses_are_never_refused),
        ("IGNORES_COMMIT_TIME", test_slow_commits_do_not_limit_the_throughput),
        ("IGNORES_THE_LEADER", test_a_faster_follower_does_not_bury_the_leader),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_a_scenario_catches_each_mutant(mutant, scenario, monkeypatch) -> None:
    getattr(overload_mutants, mutant)(monkeypatch)
    with pytest.raises(AssertionError):
        scenario()
