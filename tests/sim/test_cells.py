"""The simulator of a sharded cluster (`tests.sim.cells`), with fixed seeds."""

from __future__ import annotations

import pytest

from tests.sim.cells.simulation import run

SEEDS = {
    1: "a member's view outlives its check while the group is in another cell",
    3: "erasing stored answers leaves unserved shards alone",
}


@pytest.mark.parametrize("seed", SEEDS)
def test_the_invariants_hold(seed: int) -> None:
    result = run(seed)
    if result.failure is not None:
        raise result.failure
    assert result.events["shard moved"]
    assert result.events["outbox entry"]
