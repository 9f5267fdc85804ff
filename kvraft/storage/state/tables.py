"""Ordered tables in memory, and the merged view of several over an engine."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import reduce
from itertools import chain
from typing import Any

from kvraft.api import binary
from kvraft.storage.interfaces import StateReader
from kvraft.storage.state.engine import Row

ROW_OVERHEAD_BYTES = _OVERHEAD_BYTES = 120
"""The memory of a row in addition to its key and value."""
RUN_TOMBSTONES_MIN = 256
"""A shorter run of tombstones is not remembered."""
_BLOCK_KEYS = 64
_ABSENT: Any = object()
"""Distinguishes a key that is not in a table from a tombstone."""


class Tombstones:
    """The tombstones that a store's scans skip, which take time without yielding a row.

    An index that is consumed from its start, such as that of deadlines, begins with ever more of them until
    the next flush. The last such run in each key space is remembered, so that scans can start behind it.

    Invariant: no row exists within a run."""

    __slots__ = ("_runs", "skipped")

    def __init__(self) -> None:
        self.skipped = 0
        self.forget_runs()

    def forget_runs(self) -> None:
        self._runs: list[tuple[bytes, bytes] | None] = [None] * 256
        """The start and end of a run, by the first byte of its keys."""

    def note_run(self, start: bytes, end: bytes) -> None:
        """Records that a range has no rows."""
        if start and start[0] == end[0]:
            self._runs[start[0]] = start, end

    def note_row(self, key: bytes) -> None:
        """Must be called for each new row."""
        run = self._runs[key[0]]
        if run is not None and run[0] <= key < run[1]:
            self._runs[key[0]] = None

    def skip_run(self, start: bytes) -> bytes:
        """Returns a key from which an ascending scan finds the same rows as from `start`."""
        run = self._runs[start[0]] if start else None
        return run[1] if run is not None and run[0] <= start < run[1] else start


class _Keys:
    """The keys of a table that begin with the same byte. They are in blocks, so that an insertion moves few.

    Invariant: no block is empty, and the keys ascend strictly across all blocks.
    """

    __slots__ = ("_lasts", "blocks", "unordered")

    def __init__(self) -> None:
        self.blocks: list[list[bytes]] = []
        self._lasts: list[bytes] = []
        """The last key of each block."""
        self.unordered: list[bytes] = []
        """The keys that were added since the last `order`. They may repeat, and may have no row."""

    def order(self, rows: dict[bytes, bytes | None]) -> None:
        """Moves the new keys that still have a row into the blocks. Sorting is deferred, because most keys
        are never scanned before their flush."""
        if not self.unordered:
            return
        added, self.unordered = [key for key in self.unordered if key in rows], []
        if self.blocks:
            for key in added:
                self._insert(key)
            return
        added.sort()
        added = [key for at, key in enumerate(added) if not at or key != added[at - 1]]
        self.blocks = [added[at : at + _BLOCK_KEYS] for at in range(0, len(added), _BLOCK_KEYS)]
        self._lasts = [block[-1] for block in self.blocks]

    def _insert(self, key: bytes) -> None:
        """Inserts a key unless it is present, and splits a block that has doubled in size."""
        at = binary.position(self._lasts, key)
        if at == len(self._lasts):
            at -= 1
            self._lasts[at] = key
        block = self.blocks[at]
        position = binary.position(block, key)
        if position == len(block) or block[position] != key:
            block.insert(position, key)
        if len(block) > 2 * _BLOCK_KEYS:
            self.blocks.insert(at, block[:_BLOCK_KEYS])
            self._lasts.insert(at, block[_BLOCK_KEYS - 1])
            del block[:_BLOCK_KEYS]

    def page(self, start: bytes, end: bytes | None, reverse: bool) -> list[bytes]:
        """Returns the first few ordered keys with start <= key < end, or the last few in reverse."""
        if not reverse:
            at = binary.position(self._lasts, start)
        else:
            at = len(self._lasts) if end is None else binary.position(self._lasts, end)
            if at == len(self._lasts) or (end is not None and self.blocks[at][0] >= end):
                at -= 1
        if not 0 <= at < len(self._lasts):
            return []
        block = self.blocks[at]
        found = block[
            binary.position(block, start) : len(block) if end is None else binary.position(block, end)
        ]
        if reverse:
            found.reverse()
        return found


class Table:
    """A memory table: rows, and tombstones with a value of None.

    New keys are sorted when a scan reaches their first byte, at the latest when the table is frozen.

    Invariant: a tombstone exists only for a key in `_replacing`. So a row that is created and deleted in one
    table, as most queued messages are, leaves nothing to flush.
    """

    __slots__ = ("_by_first_byte", "_replacing", "rows", "size_bytes", "snapshots")

    def __init__(self) -> None:
        self.rows: dict[bytes, bytes | None] = {}
        self._by_first_byte: list[_Keys | None] = [None] * 256
        self._replacing: set[bytes] = set()
        """The keys that a layer below has too, and whose deletion therefore needs a tombstone."""
        self.size_bytes = 0
        self.snapshots = 0
        """The number of read snapshots that need it to stay unchanged."""

    def put(self, key: bytes, value: bytes | None, previous: bytes | None) -> None:
        """Sets a row, or deletes it if `value` is None. `previous` is its value in this or a lower layer."""
        count = len(self.rows)
        self.rows[key] = value
        if len(self.rows) > count:
            self._add(key)
            if previous is not None:
                self._replacing.add(key)
        elif previous is not None:
            self.size_bytes -= len(previous)
        if value is not None:
            self.size_bytes += len(value)
        elif key not in self._replacing:
            del self.rows[key]  # the key stays in its `_Keys`, and counts until the table is flushed

    def _add(self, key: bytes) -> None:
        """Queues a new key for sorting, and counts its memory."""
        keys = self._by_first_byte[key[0]]
        if keys is None:
            keys = self._by_first_byte[key[0]] = _Keys()
        keys.unordered.append(key)
        self.size_bytes += len(key) + _OVERHEAD_BYTES

    def order(self) -> None:
        """Sorts all new keys. It must precede sharing the table with another thread, because a scan would
        otherwise modify it."""
        for keys in self._by_first_byte:
            if keys is not None:
                keys.order(self.rows)

    def scan(self, start: bytes, end: bytes | None, reverse: bool) -> Iterator[Row] | None:
        """Returns the rows and tombstones with start <= key < end, or None if there are none. Rows that were
        created and deleted may appear as tombstones."""
        groups = []
        for keys in self._by_first_byte[start[0] if start else 0 : end[0] + 1 if end else 256]:
            if keys is not None:
                keys.order(self.rows)
                if keys.page(start, end, reverse):
                    groups.append(keys)
        return self._rows(groups[::-1] if reverse else groups, start, end, reverse) if groups else None

    def _rows(self, groups: list[_Keys], start: bytes, end: bytes | None, reverse: bool) -> Iterator[Row]:
        """Yields the rows of a scan one block at a time, so that a short scan copies few keys."""
        for keys in groups:
            while page := keys.page(start, end, reverse):
                for key in page:
                    yield key, self.rows.get(key)
                start, end = (start, page[-1]) if reverse else (page[-1] + b"\0", end)

    def changes(self) -> Iterator[Row]:
        """Yields the rows and the needed tombstones in ascending key order."""
        self.order()
        for keys in filter(None, self._by_first_byte):
            for key in chain.from_iterable(keys.blocks):
                if (value := self.rows.get(key, _ABSENT)) is not _ABSENT:
                    yield key, value

    def absorb(self, upper: Table) -> None:
        """Applies the changes of the next newer table."""
        for key, value in upper.rows.items():
            # Of a row in a lower layer, `put` needs to know only that it exists.
            self.put(key, value, self.rows.get(key, b"" if key in upper._replacing else None))

    def overlaid(self, upper: Table) -> Table:
        """Returns a new, ordered table with the changes of both."""
        merged = Table()
        merged.absorb(self)
        merged.absorb(upper)
        merged.order()
        return merged


def scan(
    tables: Iterable[Table],
    below: StateReader,
    start: bytes,
    end: bytes | None,
    *,
    reverse: bool,
    tombstones: Tombstones,
    yields_all: bool = False,
) -> Iterator[tuple[bytes, Any]]:
    """Yields the live rows of `tables`, newest first, over those of `below`, in key order. It reads only as
    far as the caller iterates. With `yields_all`, the tombstones that it passes have the value None."""
    first = start if reverse else tombstones.skip_run(start)
    if end is not None and first >= end:
        return
    engine_rows = below.scan(first, end, reverse=reverse)
    layers = [rows for table in tables if (rows := table.scan(first, end, reverse)) is not None]
    if not layers:
        yield from engine_rows
        return
    is_leading, skipped = not reverse, 0
    for key, value in merge_layers([*layers, engine_rows], reverse=reverse):
        if value is not None:
            is_leading = False
            yield key, value
            continue
        tombstones.skipped += 1
        skipped += 1
        if is_leading and skipped >= RUN_TOMBSTONES_MIN:
            tombstones.note_run(start, key)
        if yields_all:
            yield key, None


def merge(tables: Iterable[Table]) -> Iterator[Row]:
    """Returns the newest rows and tombstones of all tables in ascending key order; `tables` newest first."""
    return merge_layers([table.changes() for table in tables], reverse=False)


def merge_layers(layers: Iterable[Iterator[Row]], *, reverse: bool) -> Iterator[Row]:
    """Merges sorted layers, given newest first. For equal keys, the newest layer wins."""
    # The oldest layer has the most rows, so it is merged last, and they pass through only one merge.
    remaining = iter(layers)
    newest = next(remaining, iter(()))
    return reduce(lambda upper, lower: _overlaid(upper, lower, reverse=reverse), remaining, newest)


def _overlaid(upper: Iterator[Row], lower: Iterator[Row], *, reverse: bool) -> Iterator[Row]:
    """Merges two sorted layers. A row or tombstone of `upper` hides the row of `lower` with the same key."""
    above, below = next(upper, None), next(lower, None)
    while above is not None and below is not None:
        if above[0] == below[0]:
            below = next(lower, None)
        elif (above[0] < below[0]) is not reverse:
            yield above
            above = next(upper, None)
        else:
            yield below
            below = next(lower, None)
    if above is not None:
        yield above
        yield from upper
    if below is not None:
        yield below
        yield from lower
