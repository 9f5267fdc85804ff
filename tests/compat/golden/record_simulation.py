"""Records logs that real nodes rarely write: `python -m tests.compat.golden.record_simulation FOLDER`.

`simulated.tar.xz` holds the logs of the cell simulator, with its faults, repeated imports and restores of
single cells, those of the differential test on one cell and on three, and a log of unusually encoded
commands.
"""

from __future__ import annotations

import json
import sys
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from random import Random
from typing import Any
from unittest import mock

from kvraft.api.limits import DAY_MS
from kvraft.machine import features
from tests.compat.golden import logs
from tests.compat.golden.messenger import pack
from tests.sim.cells import restoring, simulation
from tests.sim.cells.cluster import Cell
from tests.sim.differential import simulation as differential
from tests.sim.imports import story as importing
from tests.unit.machine import varied_log

SEED = 3
RESTORE_SEEDS = (1, 2)
IMPORT_SEEDS = (2, 3)
DIFFERENTIAL_SEEDS = (1, 2, 3)

Recording = tuple[logs.Rows, list[tuple[bytes, int]]]
"""The first state, and each entry with its term."""


def _cells_of(run: Callable[[], None]) -> list[Cell]:
    """Returns every cell that a run creates, including the earlier incarnations of restored ones."""
    cells: list[Cell] = []
    create = Cell.__init__

    def creating(cell: Cell, *arguments: Any) -> None:
        create(cell, *arguments)
        cells.append(cell)

    with mock.patch.object(Cell, "__init__", creating):
        run()
    return cells


def _simulate(seed: int, story: simulation.Story | None = None) -> None:
    with mock.patch.object(simulation, "_shrink_limits"):  # the logs are replayed with the real limits
        assert simulation.run(seed, story=story).failure is None


def _compare(seed: int) -> None:
    """The simulator's queues are smaller, so the replay accepts some messages that it refused."""
    assert differential.run(seed).findings == []


def _simulated() -> Iterator[tuple[str, Recording]]:
    runs = {
        "faults": partial(_simulate, SEED),
        **{f"restores{seed}": partial(_simulate, seed, restoring.story) for seed in RESTORE_SEEDS},
        **{f"imports{seed}": partial(_simulate, seed, importing.story) for seed in IMPORT_SEEDS},
        **{f"differential{seed}": partial(_compare, seed) for seed in DIFFERENTIAL_SEEDS},
    }
    for name, run in runs.items():
        for position, cell in enumerate(_cells_of(run)):
            yield f"{name}.{position}-cell{cell.cell_id}", (cell.first.rows, cell.log)


def _varied() -> Recording:
    random, start_ms = Random(SEED), 1_800_000_000_000
    return {}, [(varied_log.entry(random, start_ms + step * DAY_MS // 20), 1) for step in range(60)]


def main(folder: Path) -> None:
    with tempfile.TemporaryDirectory() as path:
        kept, digests = Path(path), {}
        for name, (rows, log) in (*_simulated(), ("varied", _varied())):
            entries = [logs.Entry(*each, features.LATEST) for each in log]
            digests[f"logs/{name}"] = logs.write(kept, name, entries, rows)
        (kept / "facts.json").write_text(json.dumps({"digests": digests}, indent=1))
        pack(kept, folder / "simulated.tar.xz")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
