"""Selects logs from the tests of the state machine.

    KVRAFT_PURE_PYTHON=1 python -m tests.compat.golden.record_tests FOLDER

The script runs those tests and captures what each `Machine` applies. It replays every such log without the
tests' patches, and keeps in `selected.tar.xz` the shortest that protects each feature level check
(`level_checks`), and those that take a branch of `kvraft.machine` that the folder's other archives do not.
"""

from __future__ import annotations

import json
import re
import sys
import tempfile
from collections.abc import Iterator
from itertools import accumulate
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from kvraft.machine import features
from kvraft.machine.machine import Machine
from kvraft.machine.users.check import StateCheck
from tests.compat.golden import level_checks, logs
from tests.compat.golden.messenger import pack

ROOT = Path(__file__).parents[3]
SOURCES = (
    "unit/machine",
    "unit/node/disk/test_erasures.py",
    "sim/test_absence.py",
    "sim/test_address_books.py",
    "sim/test_cell_*.py",
    "sim/test_change_feed.py",
    "sim/test_history_views.py",
    "sim/test_job_queues.py",
    "sim/test_message_lifetimes.py",
    "sim/test_moves.py",
    "sim/test_notifications.py",
    "sim/test_periodic_synchronization.py",
    "sim/test_receipts.py",
    "sim/test_reused_ids.py",
    "sim/test_rewrites.py",
    "sim/test_unread.py",
)
SKIPPED = ("test_check", "test_compiled", "mutant", "bug", "safeguard", "story_catches", "test_cell_network")
"""Tests that corrupt the state or the code on purpose, and the slow ones of the links between cells."""
LOG_BYTES_MAX = 300_000
LARGE = (
    "test_an_eviction_for_reactions_is_reported",
    "test_an_entry_ends_no_further_lease_after_32_mib",
    "test_a_read_time_behind_more_events_than_a_search_passes_is_reported",
)
"""Tests whose logs may exceed that size, because they must reach a limit to protect a feature level check."""

Branch = tuple[str, int, int]
"""A file, and two lines that ran in succession."""


class Capture:
    """A pytest plugin that collects the first state and the entries of each machine."""

    def __init__(self) -> None:
        self.logs: dict[str, logs.Log] = {}

    @pytest.fixture(autouse=True)
    def _capture(self, request: pytest.FixtureRequest) -> Iterator[None]:
        by_machine: dict[Machine, logs.Log] = {}
        apply = Machine.apply

        def capturing(machine: Machine, data: bytes, term: int, level: int = features.LATEST) -> Any:
            if isinstance(rows := getattr(machine._store, "rows", None), dict) and data:
                if machine not in by_machine:
                    by_machine[machine] = logs.Log(dict(rows), [], [])
                by_machine[machine].entries.append(logs.Entry(data, term, level))
            return apply(machine, data, term, level)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Machine, "apply", capturing)
            yield
        name = re.sub(r"\W+", "-", f"{request.path.stem} {request.node.name}").replace("test_", "")[:90]
        kept: list[logs.Log] = []
        for log in sorted(by_machine.values(), key=lambda each: -len(each.entries)):
            is_follower = any((each.rows, each.entries[: len(log.entries)]) == log[:2] for each in kept)
            if not is_follower and (log.size_bytes <= LOG_BYTES_MAX or request.node.originalname in LARGE):
                kept.append(log)
                self.logs[f"{name.strip('-')}.{len(self.logs)}"] = log


def _is_consistent(state: logs.DigestedState) -> bool:
    check = StateCheck(state)
    while check.step(1_000):
        pass
    return not check.findings


def _replayed(log: logs.Log) -> tuple[logs.Log, set[Branch]]:
    """Returns a log with its outcomes, and the branches that it takes."""
    branches: set[Branch] = set()
    prefix = str(level_checks.MACHINE)

    def on_call(frame: FrameType, *_: object) -> Any:
        file, previous = frame.f_code.co_filename, frame.f_lineno

        def on_line(frame: FrameType, event: str, _: object) -> Any:
            nonlocal previous
            line = frame.f_lineno if event == "line" else 0
            branches.add((file, previous, line))
            previous = line
            return on_line

        return on_line if file.startswith(prefix) else None

    sys.settrace(on_call)
    try:
        return log._replace(outcomes=list(logs.replay(log.entries, logs.DigestedState(log.rows)))), branches
    finally:
        sys.settrace(None)


def _realistic(log: logs.Log) -> logs.Log | None:
    """Returns the log with a level that never falls, or None if a cluster cannot have it. Tests may write
    rows directly, shrink limits, and apply invalid commands."""
    levels = reversed(list(accumulate((each.level for each in reversed(log.entries)), min)))
    entries = [each._replace(level=level) for each, level in zip(log.entries, levels, strict=True)]
    state = logs.DigestedState(log.rows)
    try:
        if _is_consistent(state) and list(logs.replay(entries, state)) and _is_consistent(state):
            return log._replace(entries=entries)
    except Exception:  # noqa: BLE001
        return None
    return None


def _select(captured: dict[str, logs.Log], recorded: list[logs.Log]) -> dict[str, logs.Log]:
    candidates = {name: _replayed(log) for name, each in captured.items() if (log := _realistic(each))}
    found = level_checks.protectors((log for log, _ in candidates.values()), features.LATEST)
    selected = {name: log for name, (log, _) in candidates.items() if any(log is x for x in found.values())}
    covered = set().union(*(_replayed(log)[1] for log in recorded), *(candidates[n][1] for n in selected))
    while candidates := {
        name: (log, new) for name, (log, all_) in candidates.items() if (new := all_ - covered)
    }:
        name = max(candidates, key=lambda each: len(candidates[each][1]) / candidates[each][0].size_bytes)
        selected[name], covered = candidates[name]
    return selected


def main(folder: Path) -> None:
    paths = [str(path) for pattern in SOURCES for path in sorted((ROOT / "tests").glob(pattern))]
    capture = Capture()
    options = ["-q", "--assert=plain", "-m", "not nightly", "-k", f"not ({' or '.join(SKIPPED)})"]
    assert pytest.main([*options, *paths], plugins=[capture]) == 0
    others = [each for each in folder.glob("*.tar.xz") if each.name != "selected.tar.xz"]
    selected = _select(capture.logs, [log for each in others for log in logs.in_archive(each).values()])
    with tempfile.TemporaryDirectory() as path:
        kept = Path(path)
        digests = {
            f"logs/{name}": logs.write(kept, name, log.entries, log.rows) for name, log in selected.items()
        }
        (kept / "facts.json").write_text(json.dumps({"digests": digests}, indent=1, sort_keys=True))
        pack(kept, folder / "selected.tar.xz")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
