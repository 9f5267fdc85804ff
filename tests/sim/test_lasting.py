"""A cell with the production timeouts survives each fault that never heals."""

from __future__ import annotations

import random

import pytest

from tests.sim import lasting
from tests.sim.lasting_mutants import BY_FAULT
from tests.sim.progress import ProgressRun
from tests.sim.timeline import SECOND_US


def end_with(fault: str, seed: int) -> float:
    """Returns the simulated seconds from the fault until its last check."""
    run = ProgressRun(seed, is_idle=True)
    began_us = run.timeline.now_us
    lasting.check(run.world, random.Random(seed), fault)
    assert run.report.faults[fault] == 1
    return (run.timeline.now_us - began_us) / SECOND_US


@pytest.mark.parametrize("seed", [1, 2, 3, 4])
@pytest.mark.parametrize("fault", lasting.FAULTS)
def test_the_sound_nodes_serve_and_have_every_acknowledged_write(fault: str, seed: int) -> None:
    assert end_with(fault, seed) < (lasting.LIMIT_S if "mismatch" in fault else 5)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("fault", "name"), [(fault, name) for fault in lasting.FAULTS for name in BY_FAULT[fault]]
)
def test_the_fault_reveals_its_mutant(monkeypatch: pytest.MonkeyPatch, fault: str, name: str) -> None:
    BY_FAULT[fault][name](monkeypatch)
    with pytest.raises(AssertionError, match=r"not within|has damage"):
        end_with(fault, 1)
