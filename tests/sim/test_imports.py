"""Repeated imports of a changing source into two cells (`tests.sim.imports`), with fixed seeds."""

from __future__ import annotations

import pytest

from tests.sim.catching_seeds import search
from tests.sim.cells.mutants import Mutant
from tests.sim.cells.simulation import run
from tests.sim.history import Violation
from tests.sim.imports.mutants import MUTANTS
from tests.sim.imports.story import story

SEEDS = (3, 23)
"""Multiples of 3 may evict."""
RELEASE_SEEDS = MUTANT_SEEDS = range(1, 101)
QUICK_MUTANT = "only the IDs are compared"
"""The others run in the release gate."""


@pytest.mark.parametrize(
    "seed",
    [
        *(pytest.param(each, marks=pytest.mark.acceptance) for each in SEEDS),
        *(pytest.param(each, marks=pytest.mark.release) for each in RELEASE_SEEDS if each not in SEEDS),
    ],
)
def test_an_import_without_problems_has_every_line_and_undoes_nothing(seed: int) -> None:
    result = run(seed, story=story)
    if result.failure is not None:
        raise result.failure
    assert result.events["cell restored"]
    assert result.events["exit code 0"] or seed not in SEEDS


@pytest.mark.acceptance
@pytest.mark.parametrize(
    "mutant",
    [
        pytest.param(each, id=each.name, marks=() if each.name == QUICK_MUTANT else pytest.mark.release)
        for each in MUTANTS
    ],
)
def test_import_mutant_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    def is_caught(seed: int) -> bool:
        return isinstance(run(seed, story=story).failure, Violation)

    mutant.inject(monkeypatch)
    assert search(f"imports: {mutant.name}", MUTANT_SEEDS, is_caught)
