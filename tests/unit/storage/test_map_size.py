"""The growth of LMDB's map."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from kvraft.raft.types import SnapshotMetadata
from kvraft.storage.errors import ExhaustedError
from kvraft.storage.interfaces import Cleaned
from kvraft.storage.state import LayeredState, generations, map_size, open_received, receive_state, rewrite
from tests.unit.storage.test_state_on_disk import open_first
from tests.unit.storage.test_state_rewrite import flush, put, rewritten, rows_of

INITIAL_BYTES = 512 << 10
ROW = bytes(64 << 10)


@pytest.fixture(autouse=True)
def small_map(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(map_size, "INITIAL_BYTES", INITIAL_BYTES)
    monkeypatch.setattr(rewrite, "COMMIT_BYTES", len(ROW))
    monkeypatch.setattr(generations, "COMMIT_BYTES", len(ROW))


def add_rows(state: LayeredState, count: int) -> None:
    for _ in range(count):
        put(state, b"%04d" % state.applied.index, ROW)
        flush(state)


def test_a_state_outgrows_its_first_map_also_in_a_rewrite_and_a_snapshot(tmp_path: Path) -> None:
    with closing(open_first(tmp_path)) as state:
        add_rows(state, 24)
    with closing(open_first(tmp_path)) as state:
        assert state.usage.map_bytes > 2 * state.usage.file_bytes > 6 * INITIAL_BYTES
        state.init_cleaned(Cleaned(revision=0, time_ms=0))
        rewritten(state, tmp_path)
        assert state.verify() == 24
        receiver, applied = receive_state(tmp_path), state.applied
        for row in rows_of(state):
            receiver.write_rows([row])
    metadata = SnapshotMetadata(index=applied.index, term=applied.term, configuration=applied.configuration)
    receiver.finish(metadata, applied.digest)
    with closing(open_received(tmp_path, receiver.generation)) as state:
        assert state.verify() == 24


def test_growth_waits_for_open_views_and_a_full_map_recovers(tmp_path: Path) -> None:
    with closing(open_first(tmp_path)) as state:
        add_rows(state, 2)
        view = state.view()
        rows = view.scan(b"", None)
        assert next(rows) == (b"0000", ROW)
        with pytest.raises(ExhaustedError, match="MAP_FULL"):
            add_rows(state, 8)
        state.flush_done()
        assert list(rows) == [(b"0001", ROW)]
        view.close()
        with pytest.raises(ExhaustedError, match="MAP_FULL"):
            flush(state)
        state.flush_done()
        add_rows(state, 8)
        assert not state.lacks_space


def test_a_map_leaves_address_space_for_other_generations(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(map_size, "INITIAL_BYTES", 1 << 60)
    size_bytes = map_size.for_data(0)
    assert 1 << 30 < size_bytes <= (1 << 57) // 4
    assert map_size.grown(size_bytes, size_bytes) == size_bytes
