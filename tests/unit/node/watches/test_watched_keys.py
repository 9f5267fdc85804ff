"""The index of watches finds exactly the watches around a key."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvraft.node.watches import watched_keys
from kvraft.node.watches.watched_keys import RowRange, WatchedKeys

KEYS = st.binary(min_size=1, max_size=3).map(lambda key: bytes(byte % 4 for byte in key))
RANGES = st.tuples(KEYS | st.just(b""), KEYS).map(lambda bounds: (min(bounds), max(bounds) + b"\0"))
SINGLES = KEYS.map(lambda key: (key, key + b"\0"))


def holds(bounds: RowRange, key: bytes) -> bool:
    start, end = bounds
    return start <= key < end


def matching(index: WatchedKeys[Any], *keys: bytes) -> list[Any]:
    return [watch for watches in index.matching(sorted(keys)) for watch in watches]


@given(st.lists(st.tuples(st.booleans(), RANGES | SINGLES), max_size=60), st.lists(KEYS, max_size=10))
def test_watch_index_matches_a_linear_scan(steps: list[tuple[bool, RowRange]], keys: list[bytes]) -> None:
    index = WatchedKeys[int]()
    watches: dict[int, RowRange] = {}
    for number, (adds, bounds) in enumerate(steps):
        if adds or not watches:
            watches[number] = bounds
            index.add(bounds, number)
        else:
            leaving = sorted(watches)[len(bounds[0]) % len(watches)]
            index.remove(watches.pop(leaving), leaving)
        expected = [each for each, bounds in watches.items() if any(holds(bounds, key) for key in keys)]
        assert sorted(matching(index, *keys)) == expected


@given(st.lists(RANGES, max_size=30), st.lists(RANGES, max_size=30), st.lists(KEYS, max_size=10))
def test_a_paused_search_finds_each_remaining_watch_once(
    staying: list[RowRange], others: list[RowRange], keys: list[bytes]
) -> None:
    index, found = WatchedKeys[int](), []
    for number, bounds in enumerate(staying):
        index.add(bounds, number)
    changes = [(index.add, bounds, -1 - number) for number, bounds in enumerate(others)]
    changes += [(index.remove, bounds, number) for _, bounds, number in changes]
    for change, *arguments in changes[: len(others) // 2]:
        change(*arguments)
    del changes[: len(others) // 2]
    for watches in index.matching(sorted(keys)):
        found += [each for each in watches if each >= 0]
        for change, *arguments in changes[:3]:
            change(*arguments)
        del changes[:3]
    assert sorted(found) == [at for at, each in enumerate(staying) if any(holds(each, key) for key in keys)]


def test_watch_index_order_is_independent_of_insertion_order() -> None:
    ranges = [(b"%02d" % start, b"%02d" % (99 - start)) for start in range(40)]
    forwards, backwards = WatchedKeys[RowRange](), WatchedKeys[RowRange]()
    for bounds in ranges:
        forwards.add(bounds, bounds)
    for bounds in reversed(ranges):
        backwards.add(bounds, bounds)
    assert matching(forwards, b"50") == matching(backwards, b"50") == ranges


def test_ranges_in_ascending_order_do_not_make_the_tree_deep() -> None:
    """A tree as deep as it is large would not survive this: it is walked recursively."""
    index = WatchedKeys[int]()
    for number in range(20_000):
        index.add((b"%06d" % number, b"%06d" % (number + 2)), number)
    assert matching(index, b"010000x") == [9_999, 10_000]


def test_interval_tree_finds_a_long_range_below_a_shorter_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """Although one that ends before the key is under it again."""
    longest, inside, above = (b"k0", b"l"), (b"k1", b"k4"), (b"k2", b"k3")
    priorities = {above: 3, longest: 2, inside: 1}
    monkeypatch.setattr(watched_keys.PRIORITIES, "random", iter(priorities.values()).__next__)
    index = WatchedKeys[RowRange]()
    for bounds in priorities:
        index.add(bounds, bounds)
    assert matching(index, b"k4") == [longest]
