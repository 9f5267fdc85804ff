"""External merge sort of rows, in a temporary file that has no name and so cannot outlive the process."""

from __future__ import annotations

import heapq
import struct
from collections.abc import Iterator
from typing import IO

RUN_BYTES = 64 << 20
"""Memory for the rows that are sorted at once."""
_ROW_OVERHEAD_BYTES = 140
_READ_BYTES = 64 << 10
_LENGTHS = struct.Struct("<HI")


class Sorter:
    """Collects rows in any order."""

    def __init__(self, file: IO[bytes], run_bytes: int = RUN_BYTES) -> None:
        self._file = file
        self._run_bytes = run_bytes
        self._runs: list[tuple[int, int]] = []
        self._rows: list[tuple[bytes, bytes]] = []
        self._size_bytes = 0

    def add(self, key: bytes, value: bytes) -> None:
        self._rows.append((key, value))
        self._size_bytes += len(key) + len(value) + _ROW_OVERHEAD_BYTES
        if self._size_bytes >= self._run_bytes:
            self._spill()

    def sorted(self) -> Iterator[tuple[bytes, bytes]]:
        """Yields all rows in key order. No row may be added afterwards."""
        self._spill()
        yield from heapq.merge(*(self._read(start, end) for start, end in self._runs))

    def _spill(self) -> None:
        self._rows.sort()
        start = self._file.tell()
        self._file.writelines(_LENGTHS.pack(len(key), len(value)) + key + value for key, value in self._rows)
        self._runs.append((start, self._file.tell()))
        self._rows, self._size_bytes = [], 0

    def _read(self, offset: int, end: int) -> Iterator[tuple[bytes, bytes]]:
        read = self._file.read
        while offset < end:
            self._file.seek(offset)
            rows, limit = [], min(end, offset + _READ_BYTES)
            while offset < limit:
                key_bytes, value_bytes = _LENGTHS.unpack(read(_LENGTHS.size))
                rows.append((read(key_bytes), read(value_bytes)))
                offset += _LENGTHS.size + key_bytes + value_bytes
            yield from rows
