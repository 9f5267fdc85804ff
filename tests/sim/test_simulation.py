"""Whole clusters under everything that may go wrong. `make sim SEEDS=1..500` is the long form."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter

import pytest

from tests.sim.simulation import run

SEEDS = (7, 8, 9, 10)
"""Two are runs of callers, one is of owners of leases, one of people who write to each other."""


@pytest.mark.acceptance
def test_simulated_clusters_keep_their_invariants() -> None:
    """The long form fails besides where something never went wrong."""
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
        "lease ended",
        "lease read",
    } <= happened.keys()


@pytest.mark.acceptance
@pytest.mark.parametrize(
    ("seed", "event"), [(68, "clock set before a leader's first reading"), (952954725, "message not yet due")]
)
def test_the_checks_accept_the_documented_effects_of_wrong_clocks(seed: int, event: str) -> None:
    """If a change moves a run away from its event, choose another seed that reports it."""
    result = run(seed)
    assert result.failure is None, f"make sim SEED={seed}: {result.failure!r}"
    assert result.events[event]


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
