"""python -m tests.sim.digests    prints the build, and a digest of a short run of each simulator

It first imports every module of the simulators, which must be possible in both builds.
"""

from __future__ import annotations

import importlib
import json
from collections.abc import Callable
from functools import partial
from hashlib import sha256
from pathlib import Path

import pytest

from kvraft import compiled
from kvraft.machine.answers import encode_answer
from tests.sim import lifetimes, simulation, test_chat, test_history_views, test_restores
from tests.sim.cells import clocks, restoring
from tests.sim.cells import simulation as cells
from tests.sim.cells.cluster import Cell
from tests.sim.chat import lookups
from tests.sim.checkers.states import StateAgreement
from tests.sim.differential import script, steps
from tests.sim.differential import simulation as differential
from tests.sim.phones import hellos, replacement, uploads
from tests.sim.synchronization import simulation as synchronization
from tests.unit.machine.plain_state import PlainState

ROOT = Path(__file__).parents[2]


def _cluster(seed: int) -> str:
    result = simulation.run(seed, duration_s=simulation.REST_S + 2, fingerprint=True)
    assert result.failure is None, repr(result.failure)
    return result.fingerprint


def _cells(seed: int, story: cells.Story | None = None) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cells, "FAULTS_S", 3)
        result = cells.run(seed, story=story)
    assert result.failure is None, repr(result.failure)


def _differential(seed: int) -> dict:
    beginning = script.Script([*script.generate(seed).steps[:50], steps.Drain()])
    result = differential.run(seed, script=beginning)
    assert not result.findings, result.describe()
    return result.traces


RUNS: dict[str, Callable[[], object]] = {
    **{f"cluster {seed}": partial(_cluster, seed) for seed in (8, 9, 10)},  # leases, keys and mail
    **{f"cells {seed}": partial(_cells, seed) for seed in (3, 4)},
    **{f"differential {seed}": partial(_differential, seed) for seed in (1, 2)},
    "restoring": partial(_cells, 1, restoring.story),
    "clocks": partial(clocks.check, clocks.JUMPS[0]),
    "lifetimes": partial(lifetimes.run, 1, cells=3, count=20),
    "synchronization": partial(synchronization.run, 1, cells=3, rounds=1),
    "chat": partial(test_chat.run, 1, steps=100),
    "lookups": partial(lookups.run, 1, steps=100),
    "history views": lambda: test_history_views.run(1, steps=50).machine.revision,
    "restores": partial(test_restores.run, 1),
    "hellos": partial(hellos.run, 1),
    "replacement": partial(replacement.run, 1),
    "uploads": partial(uploads.run, 1),
}


def _digest(run: Callable[[], object]) -> str:
    """Hashes every log entry and response of a cell, every write of a row, every state digest of a node, and
    what the run returns."""
    digest = sha256()

    def record(owner: type, name: str, describe: Callable[..., object]) -> None:
        method = getattr(owner, name)

        def recorded(instance: object, *arguments: object) -> object:
            result = method(instance, *arguments)
            digest.update(repr(describe(instance, arguments, result)).encode())
            return result

        patch.setattr(owner, name, recorded)

    with pytest.MonkeyPatch.context() as patch:
        record(Cell, "commit", lambda cell, _, answer: (cell.cell_id, cell.log[-1], encode_answer(answer)))
        record(PlainState, "put", lambda _, arguments, __: arguments[:2])
        record(PlainState, "delete", lambda _, arguments, __: arguments[0])
        record(StateAgreement, "check", lambda _, arguments, __: arguments)
        digest.update(repr(run()).encode())
    return digest.hexdigest()


def of_all_runs() -> dict[str, str]:
    """Returns the digest of each run in this process."""
    return {name: _digest(run) for name, run in RUNS.items()}


if __name__ == "__main__":
    for file in sorted((ROOT / "tests" / "sim").rglob("*.py")):
        importlib.import_module(".".join(file.relative_to(ROOT).with_suffix("").parts))
    print(json.dumps({"is_compiled": compiled.in_use(), "digests": of_all_runs()}, indent=1))
