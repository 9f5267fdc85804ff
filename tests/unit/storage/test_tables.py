"""An in-memory table scans in key order, whatever the order of its writes."""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvraft import compiled
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, Term
from kvraft.storage.state import LayeredState
from kvraft.storage.state.tables import ROW_OVERHEAD_BYTES, Table
from tests.support.fakes.memory_engine import MemoryEngine

KEYS = st.lists(st.sampled_from(b"\0ab\xff"), min_size=1, max_size=2).map(bytes)
STEPS = st.lists(st.tuples(KEYS, st.none() | st.binary(max_size=3), st.booleans()), max_size=40)
ROWS = st.dictionaries(KEYS, st.just(b"below"))


def write(table: Table, model: dict[bytes, bytes], key: bytes, value: bytes | None) -> None:
    previous = model.pop(key, None)
    if value is not None or previous is not None:
        table.put(key, value, previous)
    if value is not None:
        model[key] = value


def over(below: dict[bytes, bytes], rows) -> dict[bytes, bytes]:
    return {key: value for key, value in (below | dict(rows)).items() if value is not None}


def assert_scans(table: Table, below: dict, model: dict, bounds: tuple[bytes, bytes | None]) -> None:
    start, end = bounds
    found = list(table.scan(start, end, False) or ())
    assert [key for key, _ in found] == sorted(dict(found))
    assert list(table.scan(start, end, True) or ()) == found[::-1]
    below, model = (
        {k: v for k, v in each.items() if start <= k and (end is None or k < end)} for each in (below, model)
    )
    assert over(below, found) == model


@given(ROWS, STEPS, KEYS, st.none() | KEYS)
def test_scans_between_writes_are_in_order(below, steps, start: bytes, end: bytes | None) -> None:
    table, model = Table(), dict(below)
    for key, value, scans in [*steps, (b"last", b"", True)]:
        write(table, model, key, value)
        if scans:
            assert_scans(table, below, model, (start, end))
    assert over(below, table.changes()) == model
    assert table.size_bytes >= sum(
        len(key) + ROW_OVERHEAD_BYTES + len(value or b"") for key, value in table.changes()
    )


@pytest.mark.parametrize("scan_share", [0, 0.02])
def test_table_with_many_blocks_scans_like_the_model(scan_share: float) -> None:
    random, table = Random(1), Table()

    def any_key() -> bytes:
        return b"%c%d" % (random.choice(b"ab"), random.randrange(1_000))

    below = {any_key(): b"below" for _ in range(300)}
    model = dict(below)
    for _ in range(4_000):
        write(table, model, any_key(), random.choice((None, b"1", b"22")))
        if random.random() < scan_share:
            assert_scans(table, below, model, (any_key(), random.choice((None, any_key()))))
    assert_scans(table, below, model, (b"", None))


@pytest.mark.parametrize("scans", [False, True])
def test_only_the_deletion_of_an_older_row_is_flushed(scans: bool) -> None:
    table = Table()
    table.put(b"new", b"1", None)
    table.put(b"old", b"2", b"0")
    if scans:
        table.order()
    table.put(b"new", None, b"1")
    table.put(b"old", None, b"2")
    assert list(table.changes()) == [(b"old", None)]


def test_rewriting_a_row_takes_no_further_memory() -> None:
    table = Table()
    table.put(b"key", b"long value", None)
    table.put(b"key", b"short", b"long value")
    assert table.size_bytes == len(b"key") + ROW_OVERHEAD_BYTES + len(b"short")


@given(ROWS, STEPS, STEPS)
def test_overlaid_tables_scan_as_their_merged_rows(below, lower_steps, upper_steps) -> None:
    lower, upper, model = Table(), Table(), dict(below)
    for table, steps in ((lower, lower_steps), (upper, upper_steps)):
        for key, value, _ in steps:
            write(table, model, key, value)
    assert_scans(lower.overlaid(upper), below, model, (b"", None))


@pytest.mark.parametrize("freezes_for", ["flush", "view"])
@pytest.mark.skipif(compiled.in_use(), reason="reads an attribute that is private to the C type")
def test_frozen_table_is_sorted_before_another_thread_reads_it(freezes_for: str) -> None:
    """Otherwise two threads could sort it concurrently."""
    state = LayeredState(MemoryEngine(), configuration=Configuration.of((1,)))
    for key in (b"k3", b"k1", b"k2"):
        state.put(key, b"row", None)
    state.mark_applied(Index(1), Term(1))
    if freezes_for == "flush":
        assert state.freeze()
    else:
        state.view().close()
    (frozen,) = state._frozen
    keys = frozen._by_first_byte[ord("k")]
    assert (keys.blocks, keys.unordered) == ([[b"k1", b"k2", b"k3"]], [])
    state.close()
