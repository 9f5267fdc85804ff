"""A read snapshot stays consistent through many flushes, with extra space only for the rows that change."""

from __future__ import annotations

import os
import random
import threading
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest

from kvraft.storage.errors import ExhaustedError
from kvraft.storage.state import FIRST_GENERATION, LayeredState, open_state, views
from kvraft.storage.state.lmdb_undo import LmdbUndo

ROWS = 6_000


def key_of(number: int) -> bytes:
    return b"\x01%060d" % number


def write(state: LayeredState, changes: dict[bytes, bytes | None], *, flushes: bool = True) -> None:
    for key, value in changes.items():
        if value is not None:
            state.put(key, value, state.get(key))
        elif (previous := state.get(key)) is not None:
            state.delete(key, previous)
    state.mark_applied(state.applied.index + 1, 1)
    if flushes:
        state.flush_now()


def churn(state: LayeredState, count: int = 30, **options) -> None:
    """Adds, changes and deletes rows all over the state."""
    chance = random.Random(state.applied.index)
    values = (None, b"", chance.randbytes(200))
    write(state, {key_of(chance.randrange(2 * ROWS)): chance.choice(values) for _ in range(count)}, **options)


@pytest.fixture
def state(tmp_path: Path) -> Iterator[LayeredState]:
    state = open_state(tmp_path, FIRST_GENERATION)
    write(state, {key_of(2 * n): b"old" * (3_000 if n % 50 == 0 else 60) for n in range(ROWS)})
    for _ in range(5):
        churn(state)
    yield state
    state.close()


@pytest.mark.parametrize("how", ["consume", "ascending", "descending"])
def test_a_slow_scan_returns_the_old_rows_and_takes_little_space(state: LayeredState, how: str) -> None:
    churn(state, flushes=False)
    reverse, file_bytes = how == "descending", state.usage.file_bytes
    expected, view, found = list(state.scan(b"", None, reverse=reverse)), state.view(), []
    rows = view.consume() if how == "consume" else view.scan(b"", None, reverse=reverse)
    for _ in range(40):
        found += islice(rows, ROWS // 40)
        churn(state)
    assert [*found, *rows] == expected
    extra_bytes = state.usage.file_bytes - file_bytes + state.read_snapshots.extra_bytes
    assert extra_bytes < 40 * 30 * 1_500, "far less than a page for each changed row"
    view.close()
    assert state.read_snapshots.extra_bytes == 0


@pytest.mark.parametrize("seed", range(4))
def test_a_slow_count_finds_the_old_rows(state: LayeredState, seed: int) -> None:
    churn(state, 600 * seed, flushes=False)
    chance = random.Random(seed)
    start, end = key_of(chance.randrange(ROWS // 2)), key_of(chance.randrange(3 * ROWS // 2, 3 * ROWS))
    expected, view, parts = len(list(state.scan(start, end))), state.view(), []
    for part in view.count(start, end):
        parts.append(part)
        churn(state, 100, flushes=chance.random() < 0.5)
    assert sum(parts) == expected
    assert max(parts) < expected / 2
    assert list(view.count(end, start)) == []
    view.close()


def test_a_count_passes_deleted_and_new_rows_in_short_steps(state: LayeredState) -> None:
    write(state, dict.fromkeys(map(key_of, range(2 * ROWS))), flushes=False)
    write(state, {key_of(2 * ROWS + number): b"" for number in range(2_000)}, flushes=False)
    view = state.view()
    parts = list(view.count(b"\x01", b"\x02"))
    assert sum(parts) == 2_000
    assert len(parts) > (ROWS + 2_000) / 500
    view.close()


def test_a_scan_in_a_thread_is_consistent_during_flushes(state: LayeredState) -> None:
    expected, view, found = list(state.scan(b"", None)), state.view(), []
    thread = threading.Thread(target=lambda: found.extend(list(view.scan(b"", None)) for _ in range(10)))
    thread.start()
    while thread.is_alive():
        churn(state, 600)
    assert found == [expected] * 10
    view.close()


def test_consumed_rows_cannot_be_read_but_stay_for_another_view(state: LayeredState) -> None:
    expected, view = list(state.scan(b"", None)), state.view()
    other = view.view()
    assert list(view.consume()) == expected
    churn(state)
    with pytest.raises(ValueError, match="consumed"):
        view.get(key_of(0))
    assert list(other.scan(b"", None)) == expected
    view.close()
    other.close()


def test_the_undo_file_has_no_name_that_could_outlast_a_kill(state: LayeredState, tmp_path: Path) -> None:
    files, view = set(tmp_path.rglob("*")), state.view()
    churn(state)
    assert state.read_snapshots.extra_bytes > 0
    assert set(tmp_path.rglob("*")) == files
    view.close()


def test_a_start_deletes_an_undo_file_that_a_power_loss_has_brought_back(tmp_path: Path) -> None:
    open_state(tmp_path, FIRST_GENERATION).close()
    (leftover := tmp_path / "00000001" / "undo-1.mdb").write_bytes(b"rows of an erased user")
    open_state(tmp_path, FIRST_GENERATION).close()
    assert not leftover.exists()


def test_a_snapshot_stays_correct_if_its_undo_file_finds_no_space(state: LayeredState, monkeypatch) -> None:
    expected, view, add = list(state.scan(b"", None)), state.view(), LmdbUndo.add
    is_full = iter([False, False, True])

    def add_until_full(undo: LmdbUndo, *arguments) -> None:
        if next(is_full, False):
            raise ExhaustedError("full")
        add(undo, *arguments)

    monkeypatch.setattr(LmdbUndo, "add", add_until_full)
    for count in (30, 600, 30):
        churn(state, count)
    assert list(view.scan(b"", None)) == expected
    assert state.read_snapshots.extra_bytes > state.usage.reusable_bytes, "pinned pages count"
    view.close()


def test_snapshots_beyond_the_limit_stay_correct(state: LayeredState, monkeypatch) -> None:
    monkeypatch.setattr(views, "ADVANCING_MAX", 1)
    opened = []
    for _ in range(3):
        opened.append((list(state.scan(b"", None)), state.view()))
        churn(state)
    for expected, view in opened:
        churn(state)
        assert list(view.scan(b"", None)) == expected
        view.close()


def test_an_aborted_scan_fails_instead_of_ending(state: LayeredState) -> None:
    view, essential = state.view(), state.view(may_abort=False)
    first = next(rows := view.consume())
    churn(state)
    new = state.view()
    assert state.read_snapshots.abort(LookupError("no space"))
    with pytest.raises(LookupError, match="no space"):
        list(rows)
    for each in (essential, new):
        assert each.get(first[0]) == first[1]
        each.close()
    assert len(state.read_snapshots) == 0


def test_closed_views_leave_no_tables_that_slow_down_reads(state: LayeredState) -> None:
    for _ in range(20):
        churn(state, 900, flushes=False)
        state.view().close()
    assert not state.needs_flush
    state.flush_now()
    assert state.verify() > 0


@pytest.mark.skipif(not hasattr(os, "posix_fadvise"), reason="the system has no posix_fadvise")
@pytest.mark.parametrize(("first", "last"), [(0, 2 * ROWS), (ROWS, ROWS + 2_000)])
def test_a_long_scan_requests_each_row_before_it_reads_it(state, monkeypatch, first: int, last: int) -> None:
    sizes = {n: 3_000 if n % 10 == 0 else 100 for n in range(first, last, 2)}
    write(state, {key_of(n): b"<%d>" % n + bytes(size) for n, size in sizes.items()})
    requested, view = bytearray(), state.view()
    monkeypatch.setattr(os, "posix_fadvise", lambda fd, at, size, _: requested.extend(os.pread(fd, size, at)))
    rows = (value for _, value in view.scan(key_of(first), key_of(last)) if value.startswith(b"<"))
    assert all(requested.rfind(value[:8]) >= 0 for value in islice(rows, 200, None, 7))
    assert len(requested) < 4 * sum(sizes.values()), "only the pages of the range"
    view.close()
