"""Remembers the long runs of rows that a filter rejects, so that later scans seek past them."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator

from kvraft.storage import row_access
from kvraft.storage.interfaces import StateTransaction

GAP_ROWS_MIN = 16
"""A shorter run is cheaper to read again."""


class WithGaps:
    """Passes every read and write on to a state, which must not be written in any other way.

    The gaps are in memory only, and never change the result of a scan."""

    __slots__ = ("_bounds", "_is_wanted", "_state")

    def __init__(self, state: StateTransaction, is_wanted: Callable[[bytes], bool]) -> None:
        self._state = state
        self._is_wanted = is_wanted
        self._bounds: list[bytes] = []
        """The start and end of each range without a wanted row, in order. An odd insertion point therefore
        lies inside a gap."""

    def get(self, key: bytes) -> bytes | None:
        return self._state.get(key)

    def get_verified(self, key: bytes) -> bytes | None:
        return row_access.verified_row(self._state, key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        return self._state.scan(start, end, reverse=reverse)

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        self._state.put(key, value, previous)
        # A wanted row splits the gap that it falls into, or scans would skip it.
        if (at := bisect_right(self._bounds, key)) % 2 and self._is_wanted(key):
            self._bounds[at:at] = key, key + b"\0"

    def delete(self, key: bytes, previous: bytes) -> None:
        self._state.delete(key, previous)

    def scan_wanted(self, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes]]:
        """Yields the wanted rows of a range. Not to be used across a write. It seeks past known gaps, and
        remembers new ones."""
        rows = self._state.scan(start, end)
        first, after, skipped = b"", b"", 0
        while True:
            row = next(rows, None)
            if row is None or self._is_wanted(row[0]):
                if skipped >= GAP_ROWS_MIN:
                    self._remember(first, after)
                if row is None:
                    return
                skipped = 0
                yield row
                continue
            first, after, skipped = first if skipped else row[0], row[0] + b"\0", skipped + 1
            if (at := bisect_right(self._bounds, row[0])) % 2:
                after, skipped = self._bounds[at], GAP_ROWS_MIN
                rows = self._state.scan(after, end) if end is None or after < end else iter(())

    def _remember(self, start: bytes, end: bytes) -> None:
        """Adds a gap, merging it with those that it touches."""
        low, high = bisect_left(self._bounds, start), bisect_right(self._bounds, end)
        # A bound that falls inside an existing gap is dropped, which joins the two.
        self._bounds[low:high] = [bound for bound, at in ((start, low), (end, high)) if not at % 2]
