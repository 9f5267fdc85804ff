"""Records logs that real nodes rarely write: `python -m tests.golden.record_simulation FOLDER`.

`simulated.tar.xz` holds the logs of one run of the cell simulator, with its faults, and a log
of unusually encoded commands.
"""

from __future__ import annotations

import json
import sys
import tempfile
from pathlib import Path
from random import Random
from typing import Any
from unittest import mock

from kvraft.api.limits import DAY_MS
from kvraft.machine import features
from tests.golden import logs
from tests.golden.messenger import pack
from tests.sim.cells import simulation
from tests.unit.machine import varied_log

SEED = 3


def _simulated() -> dict[str, list[tuple[bytes, int]]]:
    worlds = []

    def keep_limits(world: Any, *_: object, **__: object) -> None:
        """The logs are replayed with the real limits."""
        worlds.append(world)

    with mock.patch.object(simulation, "_shrink_limits", keep_limits):
        assert simulation.run(SEED).failure is None
    return {f"cell{cell.cell_id}": cell.log for cell in worlds[0].cells}


def _varied() -> list[tuple[bytes, int]]:
    random = Random(SEED)
    return [(varied_log.entry(random, 1_800_000_000_000 + step * DAY_MS // 20), 1) for step in range(60)]


def main(folder: Path) -> None:
    with tempfile.TemporaryDirectory() as path:
        kept, digests = Path(path), {}
        (kept / "logs").mkdir()
        for name, log in (_simulated() | {"varied": _varied()}).items():
            entries, state = [logs.Entry(*each, features.LATEST) for each in log], logs.DigestedState()
            (kept / "logs" / name).write_bytes(logs.encode(entries, state))
            digests[f"logs/{name}"] = state.digest
        (kept / "facts.json").write_text(json.dumps({"digests": digests}, indent=1))
        pack(kept, folder / "simulated.tar.xz")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
