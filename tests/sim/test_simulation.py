"""Whole clusters under everything that may go wrong. `make sim SEEDS=1..500` is the long form."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter

import pytest

from tests.sim.simulation import Simulation, run
from tests.sim.timeline import SECOND_US

SEEDS = (7, 8, 9, 10, 12)
"""Two runs of keys, and one each of leases, messaging and expiring keys."""


@pytest.mark.release(
    covered_by="test_the_checks_accept_messages_that_are_not_due_after_the_clocks_are_set_back"
)
def test_simulated_clusters_keep_their_invariants() -> None:
    """The landing gate's `make sim` runs the same seeds, but does not check which events occur."""
    happened: Counter[str] = Counter()
    for seed in SEEDS:
        result = run(seed)
        assert result.failure is None, f"make sim SEED={seed}: {result.failure!r}"
        happened += result.faults + result.events
    assert {
        "leader elected",
        "crash of one",
        "damage found",
        "log write",
        "watch event",
        "message delivered",
        "chat command",
        "increment deduplicated",
        "key expired",
        "lease ended",
        "lease read",
        "read advanced the time",
    } <= happened.keys()


@pytest.mark.release(
    covered_by="test_the_checks_accept_messages_that_are_not_due_after_the_clocks_are_set_back"
)
def test_the_checks_accept_a_clock_that_is_set_before_a_leaders_first_reading() -> None:
    """If a change moves the run away from its event, choose another seed that reports it."""
    result = run(68)
    assert result.failure is None, f"make sim SEED=68: {result.failure!r}"
    assert result.events["clock set before a leader's first reading"]


@pytest.mark.acceptance
def test_the_checks_accept_messages_that_are_not_due_after_the_clocks_are_set_back() -> None:
    simulation = Simulation(25, duration_s=40)

    def set_back() -> None:
        for host in simulation.world.hosts.values():
            host.clock.wall_ahead_ms -= 100_000

    for step in range(7):
        simulation.timeline.after(30 * SECOND_US + step * SECOND_US // 2, set_back)
    simulation.run()
    assert simulation.report.events["message not yet due"]


@pytest.mark.acceptance
def test_simulation_is_deterministic_across_hash_seeds() -> None:
    program = (
        "from tests.sim.simulation import run\n"
        "for seed in (8, 9, 10):\n"  # of leases, of keys, and of mail
        "    result = run(seed, duration_s=12, fingerprint=True)\n"
        "    print(result.fingerprint, result.operations, sorted(result.faults.items()))"
    )
    traces = {
        subprocess.run(
            [sys.executable, "-c", program],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for hash_seed in ("1", "2")
    }
    assert len(traces) == 1
    assert len(traces.pop()) > 200


def test_different_seeds_give_different_runs() -> None:
    fingerprints = {run(seed, duration_s=12, fingerprint=True).fingerprint for seed in (1, 2)}
    assert len(fingerprints) == 2
