"""The undo file of a read snapshot, as an LMDB environment that is never synced.

The file is unlinked before it holds a row, so its space and its user data end with the process, also after a
kill. Reads share one transaction of the last commit, because LMDB begins no new one after a failed write of
the meta page. It needs no reader table: a write never reuses the pages of the last commit.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

import lmdb

from kvraft.api.digest import CHECKSUM_BYTES, row_checksum
from kvraft.storage.errors import CorruptionError
from kvraft.storage.state import map_size
from kvraft.storage.state.engine import Row
from kvraft.storage.state.lmdb_errors import CHECK_DISK, errors_of

_SCAN_ROWS_MAX, _SCAN_BYTES_MAX = 256, 256 << 10
"""The limits of one batch of a scan."""


class LmdbUndo:
    """Implements `Undo`. A value is stored with its checksum, and a missing row as an empty value."""

    def __init__(self, file: Path) -> None:
        """Raises StorageError."""
        self._file = file
        self.size_bytes = 0
        with errors_of(file):
            try:
                self._environment = lmdb.open(
                    str(file),
                    map_size=map_size.for_data(0),
                    mode=0o600,
                    subdir=False,
                    lock=False,
                    sync=False,
                    readahead=False,
                )
            finally:
                file.unlink(missing_ok=True)
            self._reader = self._environment.begin()

    def add(self, rows: Iterable[Row], needed_from: bytes) -> None:
        stored = [(key, b"" if value is None else value + row_checksum(key, value)) for key, value in rows]
        environment = self._environment
        with errors_of(self._file), environment.begin(write=True) as transaction:
            cursor = transaction.cursor()
            for _ in range(2 * len(stored)):  # enough to keep up, without a long transaction
                if not cursor.first() or bytes(cursor.key()) >= needed_from:
                    break
                cursor.delete()
            # The first saved value is the snapshot's. Later ones were written after it was opened.
            cursor.putmulti(stored, overwrite=False)
        with errors_of(self._file):
            previous, self._reader = self._reader, environment.begin()
            previous.abort()
        self.size_bytes = (environment.info()["last_pgno"] + 1) * environment.stat()["psize"]

    def find(self, key: bytes) -> Row | None:
        with errors_of(self._file):
            stored = self._reader.get(key)
        return None if stored is None else self._row(key, stored)

    def scan(self, start: bytes, end: bytes | None, *, reverse: bool) -> Iterator[Row]:
        limit = 1  # most scans are short
        while rows := self._read(start, end, limit, reverse=reverse):
            yield from rows
            last_key, limit = rows[-1][0], min(2 * limit, _SCAN_ROWS_MAX)
            start, end = (start, last_key) if reverse else (last_key + b"\0", end)

    def close(self) -> None:
        self._environment.close()

    def _read(self, start: bytes, end: bytes | None, limit: int, *, reverse: bool) -> list[Row]:
        """Returns the next batch of a scan. Its cursor ends here, because `add` replaces the transaction."""
        rows, size_bytes = list[Row](), 0
        with errors_of(self._file), self._reader.cursor() as cursor:
            if reverse:
                found = cursor.last() if end is None or not cursor.set_range(end) else cursor.prev()
            else:
                found = cursor.set_range(start)
            while found and len(rows) < limit and size_bytes < _SCAN_BYTES_MAX:
                key, stored = map(bytes, cursor.item())
                if key < start or (end is not None and key >= end):
                    break
                rows.append(self._row(key, stored))
                size_bytes += len(stored)
                found = cursor.prev() if reverse else cursor.next()
        return rows

    def _row(self, key: bytes, stored: bytes) -> Row:
        """Decodes a saved row, and verifies its checksum. Raises CorruptionError."""
        if not stored:
            return key, None
        value = stored[:-CHECKSUM_BYTES]
        if stored[-CHECKSUM_BYTES:] != row_checksum(key, value):
            raise CorruptionError(f"{self._file}: checksum mismatch in key {key[:32].hex()}; {CHECK_DISK}")
        return key, value
