"""Fenced hellos, device replacement and resumable uploads under random schedules."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.sim.history import Violation
from tests.sim.phones import hellos, replacement, uploads

MODELS = {"hellos": hellos, "replacement": replacement, "uploads": uploads}
SEEDS = range(3)


@pytest.mark.parametrize(
    ("model", "cases"),
    [
        ("hellos", {"late hello accepted", "late hello refused", "second attempt"}),
        ("replacement", {*replacement.KINDS, "refused"}),
        ("uploads", {"completed", "expired", "refused"}),
    ],
)
def test_the_state_machine_follows_the_model(model: str, cases: set[str]) -> None:
    assert cases <= set(sum(map(MODELS[model].run, SEEDS), Counter[str]()))


@pytest.mark.nightly(covered_by="test_the_state_machine_follows_the_model")
@pytest.mark.parametrize("model", MODELS)
def test_state_machine_follows_the_model_with_more_seeds(model: str) -> None:
    assert all(map(MODELS[model].run, range(SEEDS.stop, 100)))


@pytest.mark.sampled
@pytest.mark.parametrize(("model", "name"), [(key, name) for key in MODELS for name in MODELS[key].MUTANTS])
def test_phone_model_catches_a_mutant(model: str, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    MODELS[model].MUTANTS[name](monkeypatch)
    with pytest.raises(Violation):
        list(map(MODELS[model].run, SEEDS))
