"""Scans start behind the rows that were deleted from the start of an index."""

from __future__ import annotations

import random
from contextlib import ExitStack, closing
from itertools import islice
from pathlib import Path

import pytest

from kvraft.raft.configuration import Configuration
from kvraft.storage.interfaces import StateReader
from kvraft.storage.state import LayeredState, tables
from tests.support.fakes.memory_engine import MemoryEngine
from tests.unit.storage.test_damage import Rows, opened

KEYS = sorted(
    space + suffix
    for space in (b"\x01", b"\x02", b"\xff")
    for suffix in (b"", b"\0", b"\0\0", b"a", b"a\0", b"ab", b"b", b"c", b"\xff")
)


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


def change_rows(state: LayeredState, rows: Rows, chance: random.Random) -> None:
    """Deletes a run of rows, or writes a few, of which some are large."""
    if chance.random() < 0.5:
        for key in KEYS[chance.randrange(len(KEYS)) :][:6]:
            if key in rows:
                state.delete(key, rows.pop(key))
        return
    for key in chance.sample(KEYS, 3):
        value = chance.randbytes(chance.choice([0, 4, 4, 9_000]))
        state.put(key, value, rows.get(key))
        rows[key] = value


def check_scans(reader: StateReader, rows: Rows, chance: random.Random) -> None:
    """Compares scans with the model. They overlap in time, and some are abandoned."""
    scans = []
    for _ in range(4):
        start, end, reverse = chance.choice([b"", *KEYS]), chance.choice([None, *KEYS]), chance.random() < 0.3
        expected = [row for row in rows.items() if start <= row[0] and (end is None or row[0] < end)]
        scans.append((reader.scan(start, end, reverse=reverse), iter(sorted(expected, reverse=reverse))))
    for count in (1, chance.choice([0, 2, None])):
        for found, expected in scans:
            assert list(islice(found, count)) == list(islice(expected, count))


def check_against_a_dict(directory: Path, seed: int) -> None:
    rows, chance, views = Rows(), random.Random(seed), []
    with opened(directory) as state, ExitStack() as stack:
        flush_steps = [state.freeze, state.flush, state.flush_done]
        for index in range(1, 1_000):
            change_rows(state, rows, chance)
            check_scans(state, rows, chance)
            state.mark_applied(index, 1)
            if chance.random() < 0.05:
                flush_steps.append(step := flush_steps.pop(0))
                step()
            if chance.random() < 0.08:
                views.append((stack.enter_context(closing(state.view())), dict(rows)))
            if views and chance.random() < 0.12:
                view, earlier_rows = views.pop(chance.randrange(len(views)))
                check_scans(view, earlier_rows, chance)
                view.close()
        assert state.verify() == len(rows)


def test_runs_stay_valid_across_views_and_unfinished_flushes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tables, "RUN_TOMBSTONES_MIN", 1)
    check_against_a_dict(tmp_path, seed=1)
