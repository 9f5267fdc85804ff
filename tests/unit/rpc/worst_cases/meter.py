"""Counts work at the store, independently of the state machine's own accounting.

Work is in *units*, each about a microsecond of interpreted code on the machine of the benchmarks. The weights
include the decoding and the logic that typically come with a row.
"""

from __future__ import annotations

import selectors
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

READ, SCAN, WRITE = 4, 8, 8
"""The units of a row that is read, of the start of a scan, and of a row that is written or deleted."""
KEY_WRITE = 2
"""A written key or lease row, which needs no encoding."""
_USER_DATA = b"\x03"
BYTES_PER_UNIT = 1_024
_TRACKED_BYTES = 1_024
"""Smaller rows that are read do not count as held. The limits on rows bound them."""
_ROW_BYTES = 150
"""The memory of a written row, besides its key and value."""
_SWEEP_BYTES = 4 << 20

Rows = Iterator[tuple[bytes, bytes | None]]


@dataclass(slots=True)
class Work:
    """The work in one interval."""

    rows_read: int = 0
    rows_written: int = 0
    size_bytes: int = 0
    units: int = 0
    cpu_s: float = 0
    """For reports only. In a step it includes the client."""

    def __sub__(self, other: Work) -> Work:
        return Work(*(getattr(self, name) - getattr(other, name) for name in self.__slots__))

    def __str__(self) -> str:
        rows = f"{self.rows_read:,} read, {self.rows_written:,} written"
        return f"{self.units:,} units ({rows}, {self.size_bytes >> 20} MiB, {self.cpu_s * 1_000:.0f} ms)"


class Meter:
    """The work of the thread that creates it. Other threads do not block the event loop."""

    def __init__(self) -> None:
        self._thread = threading.get_ident()
        self._rows_read = self._rows_written = self._row_units = self._bytes = 0
        self.begin()

    def begin(self) -> None:
        """Forgets the work so far."""
        self._began = self._step_began = self.now()
        self._copies: list[bytes] = []
        self._unswept_bytes = self._unflushed_bytes = 0
        self.step, self.command = Work(), Work()
        """The largest loop iteration, and the largest log entry, for which all other writes wait."""
        self.step_cpu_s = 0.0
        self.held_bytes = 0
        """The peak of the rows that were read and are still referenced, plus those that one entry wrote."""

    def now(self) -> Work:
        return Work(self._rows_read, self._rows_written, self._bytes, self._units(), time.thread_time())

    def now_s(self) -> float:
        """The clock of the node's turns."""
        return self._units() / 1e6

    @property
    def total(self) -> Work:
        return self.now() - self._began

    def end_step(self) -> None:
        now = self.now()
        step, self._step_began = now - self._step_began, now
        self.step = max(self.step, step, key=lambda each: each.units)
        self.step_cpu_s = max(self.step_cpu_s, step.cpu_s)

    def end_command(self, began: Work) -> None:
        self.command = max(self.command, self.now() - began, key=lambda each: each.units)
        self._sweep()
        self._unflushed_bytes = 0

    def scanned(self, rows: Rows) -> Rows:
        self._row_units += SCAN * (threading.get_ident() == self._thread)
        return ((key, self.read(row)) for key, row in rows)

    def read(self, row: bytes | None) -> bytes | None:
        """Counts a row. A large one is copied, as LMDB does, so that its references show who holds it."""
        if threading.get_ident() != self._thread:
            return row
        self._rows_read += 1
        if row is None:
            return None
        self._bytes += len(row)
        if len(row) < _TRACKED_BYTES:
            return row
        self._copies.append(copy := bytes(memoryview(row)))
        self._unswept_bytes += len(row)
        if self._unswept_bytes >= _SWEEP_BYTES:
            self._sweep()
        return copy

    def wrote(self, key: bytes, row: bytes, previous: bytes | None) -> None:
        """Counts a row. The digest covers both its values."""
        self._rows_written += 1
        self._row_units += WRITE if key >= _USER_DATA else KEY_WRITE
        self._bytes += len(row) + len(previous or b"")
        self._unflushed_bytes += len(key) + len(row) + _ROW_BYTES

    def _units(self) -> int:
        return READ * self._rows_read + self._row_units + self._bytes // BYTES_PER_UNIT

    def _sweep(self) -> None:
        self._copies, self._unswept_bytes = _referenced(self._copies), 0
        self.held_bytes = max(self.held_bytes, sum(map(len, self._copies)) + self._unflushed_bytes)


def _referenced(rows: list[bytes]) -> list[bytes]:
    """Returns the rows to which something other than the list refers."""
    rows.append(bytes(memoryview(b"unreferenced")))
    counts = list(map(sys.getrefcount, rows))
    return [row for row, count in zip(rows, counts, strict=True) if count > counts[-1]]


class Counted:
    """A store or a read snapshot whose rows a meter counts."""

    def __init__(self, inner: Any, meter: Meter) -> None:
        self._inner, self._meter = inner, meter

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    def get(self, key: bytes) -> bytes | None:
        return self._meter.read(self._inner.get(key))

    get_verified = get

    def scan(self, start: bytes, end: bytes | None, **options: bool) -> Rows:
        return self._meter.scanned(self._inner.scan(start, end, **options))

    def scan_with_tombstones(self, start: bytes, end: bytes | None, **options: bool) -> Rows:
        return self._meter.scanned(self._inner.scan_with_tombstones(start, end, **options))

    def count(self, start: bytes, end: bytes) -> Iterator[int]:
        """Charges each key as a row, although it takes a tenth of the time."""
        for count in self._inner.count(start, end):
            for _ in range(count):
                self._meter.read(None)
            yield count

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        self._meter.wrote(key, value, previous)
        self._inner.put(key, value, previous)

    def delete(self, key: bytes, previous: bytes) -> None:
        self._meter.wrote(key, b"", previous)
        self._inner.delete(key, previous)

    def view(self, **options: bool) -> Counted:
        return Counted(self._inner.view(**options), self._meter)


class StepSelector(selectors.DefaultSelector):
    """Ends a step whenever its event loop polls."""

    def __init__(self, meter: Meter) -> None:
        super().__init__()
        self._meter = meter

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        self._meter.end_step()
        return super().select(timeout)
