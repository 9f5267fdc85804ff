"""Delivery markers and advancing cursors under random operations, on one cell and under the faults of
sharding."""

from __future__ import annotations

import pytest

from tests.sim.cells.mutants import Mutant
from tests.sim.synchronization.receipts import MUTANTS, ReceiptsRun
from tests.sim.synchronization.simulation import run


@pytest.mark.parametrize("cells", [1, 3])
def test_connected_devices_miss_no_marker_or_entry(cells: int) -> None:
    seen = run(1, cells, rounds=3, workload=ReceiptsRun)
    assert min(seen["advanced"], seen["delivered"], seen["read"], seen["synchronize"]) > 0


@pytest.mark.nightly(covered_by="test_connected_devices_miss_no_marker_or_entry")
@pytest.mark.parametrize("cells", [1, 3])
@pytest.mark.parametrize("seed", range(2, 22))
def test_receipts_workload_passes_with_more_seeds(seed: int, cells: int) -> None:
    run(seed, cells, workload=ReceiptsRun)


@pytest.mark.sampled
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda each: each.name)
def test_receipts_mutant_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant.inject(monkeypatch)
    with pytest.raises(AssertionError, match=r"^receipts: "):
        [run(seed, 1, rounds=4, workload=ReceiptsRun) for seed in range(1, 41)]
