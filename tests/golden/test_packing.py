"""The history that a release wrote is packed after the upgrade, and reads the same."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvraft.internal.v1.command_pb2 import CommandBatch
from kvraft.machine import features
from kvraft.machine.machine import Machine
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.history import entries, history_rows
from tests.golden import logs
from tests.golden.messenger import ARCHIVES, facts_of, name_of
from tests.golden.test_replay import logs_in
from tests.unit.machine.users.history_store import HistoryStore


def history_of(state: logs.DigestedState) -> tuple[list[tuple[bytes, history_rows.Entry]], int]:
    """Returns all entries with the keys of their logs, and the number of their rows."""
    found, rows = [], 0
    for row_key, row in state.scan(b"", None):
        if (log := history_rows.log_of_entries(row_key)) is not None:
            found += [(log.thread(), each) for each in entries.of_row(log, row_key, row)]
            rows += 1
    return found, rows


def findings(state: logs.DigestedState) -> list[object]:
    check = StateCheck(state)
    while check.step(1_000):
        pass
    return list(check.findings)


@pytest.mark.parametrize(
    "archive", [each for each in ARCHIVES if each.name != "simulated.tar.xz"], ids=name_of
)
def test_idle_history_is_packed_at_the_new_level_only(archive: Path) -> None:
    end_ms = 1_000 * facts_of(archive)["time"]  # the logs go on until all history has expired
    for log in logs_in(archive).values():
        store, state = HistoryStore(), logs.DigestedState()
        list(
            logs.replay(
                (each for each, _ in log if CommandBatch.FromString(each.data).time_ms <= end_ms), state
            )
        )
        store.state, store.machine = state, Machine(state)
        store.now_ms, store.level = store.machine.clock_ms, features.PACKED_HISTORY - 1
        store.settle()
        before, rows = history_of(state)
        store.pass_time()
        assert history_of(state) == (before, rows)
        store.level = features.PACKED_HISTORY
        store.settle()
        after, packed_rows = history_of(state)
        assert after == before
        pages = sum(len(each.message) for _, each in before) // 4_096
        assert packed_rows <= len({thread for thread, _ in before}) + pages < rows / 2
        assert findings(state) == []
