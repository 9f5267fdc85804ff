"""A cell heals once its clock is right (`tests.sim.cells.clocks`)."""

from __future__ import annotations

import pytest

from tests.sim.cells import clocks
from tests.sim.cells.mutants import CLOCK_MUTANTS, Mutant
from tests.sim.history import Violation

JUMPS = {str(each): each for each in clocks.JUMPS}
QUICK = {*CLOCK_MUTANTS.values(), "-8760h-live-live", "+2h-live-live"}


@pytest.mark.parametrize(
    "name", [pytest.param(each, marks=() if each in QUICK else pytest.mark.nightly) for each in JUMPS]
)
def test_cell_recovers_from_a_clock_jump(name: str) -> None:
    clocks.check(JUMPS[name])


@pytest.mark.parametrize("begins", ["birth", "live"])
def test_a_logout_under_a_slightly_slow_clock_holds(begins: str) -> None:
    clocks.check(clocks.Jump(-240_000, begins, "live"))


@pytest.mark.sampled
@pytest.mark.parametrize("mutant", CLOCK_MUTANTS, ids=lambda each: each.name)
def test_clock_mutant_is_caught(monkeypatch: pytest.MonkeyPatch, mutant: Mutant) -> None:
    mutant.inject(monkeypatch)
    with pytest.raises(Violation):
        clocks.check(JUMPS[CLOCK_MUTANTS[mutant]])
