"""An engine in memory: survives the "crash" of a store, not that of the process. For simulations."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from sortedcontainers import SortedDict

from kvraft.storage.interfaces import Applied, Cleaned, HistoryExtent, StateSizes, StateUsage
from kvraft.storage.state.block_files import disk_bytes
from kvraft.storage.state.engine import Block, HistoryWrite, Row
from kvraft.storage.state.sizes import Tally


class MemoryEngine:
    """Implements `Engine`. Each write makes a new version, so that readers keep their moment."""

    def __init__(self) -> None:
        self._rows: SortedDict[bytes, bytes] = SortedDict()
        self._applied: Applied | None = None
        self.cleaned: Cleaned | None = None
        self._blocks: SortedDict[bytes, Block] = SortedDict()
        self._history: HistoryExtent | None = None
        self._tally = Tally()

    @property
    def applied(self) -> Applied | None:
        return self._applied

    @property
    def history(self) -> HistoryExtent | None:
        return self._history

    @property
    def usage(self) -> StateUsage:
        return StateUsage(
            rows_bytes=sum(len(key) + len(value) for key, value in self._rows.items()),
            reusable_bytes=0,
            history_bytes=sum(disk_bytes(block.contents) for block in self._blocks.values()),
        )

    @property
    def sizes(self) -> StateSizes:
        return self._tally.sizes

    def grow(self) -> None:
        """It has no limit."""

    def write(self, rows: Iterable[Row], applied: Applied, history: HistoryWrite | None = None) -> None:
        version = self._rows.copy()
        for key, value in rows:
            if key in version:
                self._tally.add(key, -len(key) - len(version[key]))
            if value is None:
                version.pop(key, None)
            else:
                version[key] = value
                self._tally.add(key, len(key) + len(value))
        if history is not None:
            blocks = self._blocks.copy()
            for block in history.blocks():
                assert not blocks or block.key > blocks.peekitem(-1)[0], "LMDB refuses a block out of order"
                blocks[block.key] = block
            while blocks and history.obsolete(blocks.peekitem(0)[1].label):
                blocks.popitem(0)
            self._blocks, self._history = blocks, history.extent
        self._rows, self._applied = version, applied

    def append(self, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """See `Engine.append`."""
        version = self._rows.copy()
        added = dict(rows)
        version.update(added)
        for key, value in added.items():
            self._tally.add(key, len(key) + len(value))
        self._rows = version

    def reader(self) -> MemoryReader:
        return MemoryReader(self._rows, self._blocks)

    def new_undo(self) -> MemoryUndo:
        return MemoryUndo()

    def close(self) -> None:
        """Nothing to let go."""


class MemoryUndo:
    """Implements `Undo`."""

    def __init__(self) -> None:
        self._rows: dict[bytes, bytes | None] = {}
        self.size_bytes = 0

    def add(self, rows: Iterable[Row], needed_from: bytes) -> None:
        self._rows = {key: value for key, value in (dict(rows) | self._rows).items() if key >= needed_from}
        self.size_bytes = sum(len(key) + len(value or b"") for key, value in self._rows.items())

    def find(self, key: bytes) -> Row | None:
        return (key, self._rows[key]) if key in self._rows else None

    def scan(self, start: bytes, end: bytes | None, *, reverse: bool) -> Iterator[Row]:
        rows = (row for row in self._rows.items() if start <= row[0] and (end is None or row[0] < end))
        return iter(sorted(rows, reverse=reverse))

    def close(self) -> None:
        del self._rows


class MemoryReader:
    """Implements `EngineReader`."""

    def __init__(self, rows: SortedDict[bytes, bytes], blocks: SortedDict[bytes, Block]) -> None:
        self._rows = rows
        self._blocks = blocks
        self._is_closed = False

    def get(self, key: bytes) -> bytes | None:
        value: bytes | None = self._rows.get(key)
        return value

    def verify_miss(self, key: bytes) -> int:
        assert key not in self._rows
        return 0

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        for key in self._rows.irange(start, end, (True, False), reverse):
            yield key, self._rows[key]
            assert not self._is_closed, "as in LMDB, a scan ends with its transaction"

    stream = walk = scan

    def keys(self, start: bytes, end: bytes) -> Iterator[list[bytes]]:
        keys = (key for key, _ in self.scan(start, end))
        while batch := list(islice(keys, 100)):
            yield batch

    def history(self, key: bytes) -> Iterator[bytes]:
        for each in self._blocks.islice(max(0, self._blocks.bisect_right(key) - 1)):
            yield self._blocks[each].contents

    def close(self) -> None:
        self._is_closed = True
