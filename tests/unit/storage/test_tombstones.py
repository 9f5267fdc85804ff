"""Scans start behind the rows that were deleted from the start of an index."""

from __future__ import annotations

import random
from itertools import islice

import pytest

from kvraft.raft.configuration import Configuration
from kvraft.storage.state import LayeredState, tables
from tests.fakes.memory_engine import MemoryEngine


def new_state() -> LayeredState:
    return LayeredState(MemoryEngine(), configuration=Configuration.of([1]))


@pytest.mark.parametrize("is_flushed", [False, True])
def test_consuming_an_index_takes_linear_work(is_flushed: bool) -> None:
    state, count = new_state(), 5_000
    for number in range(count):
        state.put(b"i%05d" % number, b"", None)
    state.mark_applied(1, 1)
    if is_flushed:
        state.flush_now()
    while rows := list(islice(state.scan(b"i", b"j"), 100)):
        for row in rows:
            state.delete(*row)
    assert state.take_scan_work() < count


def test_remembered_runs_never_change_a_result(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tables, "RUN_TOMBSTONES_MIN", 1)
    state, rows, chance = new_state(), set[bytes](), random.Random(1)
    keys = [bytes((space, number)) for space in (1, 2) for number in range(10)]
    for index in range(1, 5_000):
        key = chance.choice(keys)
        if key in rows:
            state.delete(key, b"")
            rows.remove(key)
        elif chance.random() < 0.3:
            state.put(key, b"", None)
            rows.add(key)
        state.mark_applied(index, 1)
        if chance.random() < 0.01:
            state.flush_now()
        start, end, reverse = chance.choice([b"", *keys]), chance.choice([None, *keys]), chance.random() < 0.2
        expected = sorted((each for each in rows if start <= each < (end or b"\xff")), reverse=reverse)
        assert [each for each, _ in state.scan(start, end, reverse=reverse)] == expected
