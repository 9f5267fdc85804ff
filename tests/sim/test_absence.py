"""The policy for absent devices under random operations, on one cell and under the faults of sharding."""

from __future__ import annotations

import pytest

from tests.sim.cells.mutants import Mutant
from tests.sim.synchronization.absence import MUTANTS, AbsenceRun
from tests.sim.synchronization.simulation import run


@pytest.mark.parametrize("cells", [1, 3])
def test_absent_devices_keep_only_what_history_lacks(cells: int) -> None:
    seen = run(1, cells, workload=AbsenceRun)
    assert seen["web omits"] > seen["tablet omits"] > 0
    assert seen["web keeps"]


@pytest.mark.nightly(covered_by="test_absent_devices_keep_only_what_history_lacks")
@pytest.mark.parametrize("cells", [1, 3])
@pytest.mark.parametrize("seed", range(2, 22))
def test_absence_workload_passes_with_more_seeds(seed: int, cells: int) -> None:
    run(seed, cells, workload=AbsenceRun)


@pytest.mark.sampled
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda each: each.name)
def test_absence_mutant_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant.inject(monkeypatch)
    with pytest.raises(AssertionError, match=r"^absence: "):
        [run(seed, 1, workload=AbsenceRun) for seed in range(1, 11)]
