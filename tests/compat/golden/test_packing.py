"""The history that a release wrote is packed after the upgrade, and reads the same."""

from __future__ import annotations

import asyncio
import io
from pathlib import Path

import pytest

from kvraft.backup.parts import read_parts
from kvraft.internal.v1.command_pb2 import CommandBatch
from kvraft.machine import features
from kvraft.machine.machine import Machine
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.history import entries, history_rows
from kvraft.storage.interfaces import StateReader
from tests.cluster.support.harness import eventually
from tests.compat.golden import logs
from tests.compat.golden.messenger import HOLD_S, OF_NODES, Messenger, facts_of, name_of, unpack
from tests.compat.golden.test_messengers import assert_whole
from tests.compat.upgrading import finalize
from tests.unit.machine.plain_state import PlainState
from tests.unit.machine.users.history_store import HistoryStore

UNPACKED = [each for each in OF_NODES if each.parent.name == "0.3.0"]
"""The recordings from below the level of packed history."""


def history_of(state: StateReader) -> tuple[list[tuple[bytes, history_rows.Entry]], int]:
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


@pytest.mark.parametrize("archive", UNPACKED, ids=name_of)
def test_idle_history_is_packed_at_the_new_level_only(archive: Path) -> None:
    end_ms = 1_000 * facts_of(archive)["time"]  # the logs go on until all history has expired
    for log in logs.in_archive(archive).values():
        store, state = HistoryStore(), logs.DigestedState()
        list(
            logs.replay(
                (each for each in log.entries if CommandBatch.FromString(each.data).time_ms <= end_ms), state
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


@pytest.mark.parametrize("archive", [each for each in UNPACKED if each.name == "single.tar.xz"], ids=name_of)
def test_a_node_packs_its_directory_after_the_upgrade_and_users_see_the_same(
    archive: Path, tmp_path: Path
) -> None:
    facts, m = facts_of(archive), Messenger(tmp_path, "single")
    unpack(archive, tmp_path, "media", "cell")

    async def is_packed() -> bool:
        async with m.cells.admin() as admin:
            backup = io.BytesIO(b"".join([chunk.data async for chunk in admin.cluster.backup()]))
        state = PlainState()
        for part in read_parts(backup):
            for row_key, row in zip(part.rows.keys, part.rows.values, strict=True):
                state.put(row_key, row, None)
        found, rows = history_of(state)
        return rows < len(found) / 2

    async def scenario() -> None:
        async with m.running():
            await m.start(facts["time"] + 2 * HOLD_S)
            await finalize(*m.cells)
            await eventually(is_packed, "the history is packed")
            await assert_whole(m, facts)

    asyncio.run(scenario())
