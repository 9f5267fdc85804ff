"""A few known bugs are found in a few seeds. `make mutants` tries them all."""

from __future__ import annotations

from multiprocessing.pool import ThreadPool
from types import SimpleNamespace

import pytest

from kvraft.raft import membership
from kvraft.raft.state import State
from tests.sim import mutants
from tests.sim.__main__ import shortened
from tests.sim.cells import mutants as cell_mutants
from tests.sim.differential import mutants as differential_mutants
from tests.sim.expiring_keys.mutants import EXPIRY_MUTANTS
from tests.sim.mutants import MUTANTS, Mutant, checker_of, hunt
from tests.sim.simulation import HEALED_S, REST_S, Result, run
from tests.sim.synchronization import mutants as synchronization_mutants

QUICK = {
    "read confirmed by a follower that was spared": "Raft invariants",
    "read served before its index is applied": "ledger",
    "group given to a leader twice": "ledger",
    "read lease on a clock that is suspended": "Raft invariants",
    "history trimmed but not told": "watches",
    "an upgrade loses the legacy policy": "feature levels",
    "an election extends leases": "owners of leases",
    "lease expired by a deposed leader": "leases and the log",
    "of many keys of a lease some are left": "leases and the log",
    "a retried increment counts again": "expiring keys",
    "a range does not advance the time": "expiring keys",
    "a get expires keys by its node's clock": "expiring keys",
    "a touch keeps the old timer": "expiring keys",
    "a replaced expired key has no event": "watches",
}


@pytest.mark.sampled
@pytest.mark.acceptance
@pytest.mark.parametrize("name", QUICK)
def test_simulation_catches_each_mutant(name: str) -> None:
    mutant = next(mutant for mutant in MUTANTS if mutant.name == name)
    assert hunt(mutant, only_clients=False, seeds_max=70, checker=QUICK[name]) is not None


def test_any_crash_of_the_node_counts_as_a_catch() -> None:
    with pytest.raises(KeyError) as crash:
        membership.has_caught_up(None, SimpleNamespace(progress={}), 5)
    assert checker_of(Result(1, failure=crash.value)) == "the node (membership.py)"


def test_every_mutant_patch_still_applies() -> None:
    """CI does not run most of these mutants, so a refactoring would disable them unnoticed."""
    for mutant in (
        *cell_mutants.MUTANTS,
        *cell_mutants.RESTORE_MUTANTS,
        *cell_mutants.OWNED_KEY_MUTANTS,
        *cell_mutants.CHANNEL_MUTANTS,
        *cell_mutants.RESTORED_CHANNEL_MUTANTS,
        *cell_mutants.FINGERPRINT_MUTANTS.values(),
        *differential_mutants.MUTANTS,
        *(each for _, each in synchronization_mutants.MUTANTS),
    ):
        with pytest.MonkeyPatch.context() as patch:
            mutant.inject(patch)  # asserts that the text occurs once
    for inject in EXPIRY_MUTANTS.values():
        with pytest.MonkeyPatch.context() as patch:
            inject(patch)


def test_a_patch_that_no_longer_fits_is_not_a_catch() -> None:
    stale = Mutant("stale", lambda patch: patch.setattr(State, "send", lambda: None))
    with pytest.raises(TypeError):
        hunt(stale, only_clients=True, seeds_max=1)


def test_a_broken_mutant_does_not_hide_the_next(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    stale = [Mutant(name, lambda patch: patch.setattr(State, "removed", None)) for name in ("one", "two")]
    monkeypatch.setattr(mutants, "MUTANTS", stale)
    monkeypatch.setattr("multiprocessing.Pool", ThreadPool)
    assert mutants.main([]) == 1
    assert capsys.readouterr().out.count("BROKEN") == 2


@pytest.mark.release(covered_by="test_simulation_catches_each_mutant")
def test_failing_run_is_shrunk(monkeypatch: pytest.MonkeyPatch) -> None:
    next(each for each in MUTANTS if each.name == "read served before its index is applied").apply(
        monkeypatch
    )
    faults_s, shortest = shortened(run(2))
    assert faults_s < HEALED_S
    assert shortest.failure is not None
    assert str(run(2, duration_s=faults_s + REST_S).failure) == str(shortest.failure)
