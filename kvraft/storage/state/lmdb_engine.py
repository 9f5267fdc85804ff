"""The storage engine on LMDB. In this package, only the `lmdb_*` modules import the binding.

A generation is one environment with three named databases, which each flush changes in one transaction:

- `rows`: the state. Each value ends with an 8-byte checksum, because LMDB has none.
- `history`: the location, checksum and label of each block of the watch history. The blocks themselves are
  large, short-lived and seldom read, so they are in `block_files`, outside the page cache and the freelist.
- `meta`: the applied index, the history's extent and the `sizes`.

LMDB is copy-on-write, so a transaction that finds the disk full damages no committed page, and can be
retried. The exception is a failed write of the meta page, after which LMDB rejects all transactions.

The kernel's readahead is off. Rows are read at random, so in a state larger than memory each page fault would
evict useful pages for hundreds of KiB of useless ones. Long scans use `lmdb_pages` instead.

A flush competes with the event loop for the GIL. The binding releases it for each row, but too briefly for
another thread to wake up. The event loop would wait for the 5 ms switch interval after each system call, so
the writer sleeps after each chunk. The table shows a flush of 40,000 rows of 300 bytes: the p99 latency of a
loop that alternates 150 us of work with a poll, and the flush's duration next to that loop and next to a
CPU-bound thread.

    rows per chunk, pause      p99       polling     CPU-bound
    no pause                   4.2 ms    0.12 s      0.21 s
     64 rows, 50 us            0.4 ms    0.26 s      3.5 s
    256 rows, 50 us            0.7 ms    0.16 s      1.0 s
    256 rows, sleep(0)         as with 50 us in Python 3.11, but not guaranteed to yield long enough
"""

from __future__ import annotations

import contextlib
import os
import struct
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import asdict
from itertools import islice
from pathlib import Path
from typing import Any, TypeVar, cast

import lmdb

from kvraft.api import binary
from kvraft.api.digest import CHECKSUM_BYTES, row_checksum, row_hash
from kvraft.storage.direct_file import reserve
from kvraft.storage.errors import (
    RESEED,
    CorruptionError,
    DamagedStateError,
    ExhaustedError,
    StorageError,
)
from kvraft.storage.interfaces import Applied, Cleaned, HistoryExtent, StateSizes, StateUsage
from kvraft.storage.state import lmdb_pages, map_size
from kvraft.storage.state.block_files import BLOCKS_DIRECTORY, BlockFiles, Location
from kvraft.storage.state.engine import WRITE_CHUNK_ROWS, WRITE_PAUSE_S, HistoryWrite, Row
from kvraft.storage.state.lmdb_errors import CHECK_DISK, errors_of, translated
from kvraft.storage.state.lmdb_undo import LmdbUndo
from kvraft.storage.state.meta_records import decode_applied, decode_record, encode_applied, encode_record
from kvraft.storage.state.sizes import Tally

KEY_BYTES_MAX = 511
READERS_MAX = 16_384
"""The slots in LMDB's reader table, which limit the open read transactions."""
_READERS_HEADER_BYTES, _READER_BYTES = 128, 64
"""The layout of the lock file. LMDB keeps an existing file that is large enough."""
LONG_SCAN_BYTES = 64 << 10
"""A scan reads ahead once it has returned this much."""
_LARGE_ROW_BYTES = 8 << 10
_GAPS_MAX = 10_000
"""A transaction remembers this many gaps beside large rows, so that it need not read those rows again."""
_META_PAGES = 2
_CHECKSUM_BYTES = CHECKSUM_BYTES

_Row = TypeVar("_Row")

_ROWS = b"rows"
_HISTORY = b"history"
_META = b"meta"
_APPLIED_KEY = b"applied"
_EXTENT_KEY = b"history"
_SIZES_KEY = b"sizes"
_RECORDS = (_APPLIED_KEY, _EXTENT_KEY, _SIZES_KEY)
_DATA_FILE = "data.mdb"
_LOCK_FILE = "lock.mdb"
_UNDO_FILE = "undo-{}.mdb"
_BLOCK_ENTRY = struct.Struct(">IQI8s")
"""File, offset and size of a block, and its checksum; its label follows."""
_CHECK_OWNER = "check that this user owns it and that it is not already open in this process"


class LmdbEngine:
    """Implements `Engine` in one directory. Use `create` or `open`.

    Invariants:

    - `applied`, `history` and `sizes` change only after a commit.
    - Every block that a committed transaction lists is durable. Between writes, none is in a file before
      `_oldest_file`.
    """

    def __init__(
        self, file: Path, environment: lmdb.Environment, *, is_new: bool, read_only: bool = False
    ) -> None:
        self._file = file
        self._environment = environment
        self._has_failed = False
        self._undo_files = 0
        self._had_reader = False
        """Whether it ever had a reader. Until then only the writer uses the map, and may replace it."""
        with errors_of(file):
            # Frees the reader slots of dead processes, which would prevent the reuse of pages.
            environment.reader_check()
            self._main = environment.open_db()
            # A missing database in an existing environment is corruption, so it is not created.
            self._rows = environment.open_db(_ROWS, create=is_new)
            self._blocks = environment.open_db(_HISTORY, create=is_new)
            self._meta = environment.open_db(_META, create=is_new)
        self._applied: Applied | None = None
        self.cleaned: Cleaned | None = None
        if not is_new:
            self._applied, self.cleaned = decode_applied(file, self._get_record(_APPLIED_KEY) or b"")
        self._history = None if is_new else self._read_extent()
        self._tally = Tally() if self._applied is None else self._read_tally(self._applied)
        self._block_files, self._oldest_file = self._open_block_files(read_only=read_only)
        self._descriptor = os.open(file, os.O_RDONLY | os.O_CLOEXEC)
        """For long scans, which continue after a replaced state's file is unlinked."""

    @classmethod
    def create(cls, path: Path, *, sync_commits: bool = True) -> LmdbEngine:
        """Creates an environment in the new directory `path`. Raises StorageError, OSError.

        To survive a crash, it needs a `write`, then `sync` unless `sync_commits` is set, and an fsync of
        `path` and its parent.
        """
        path.mkdir(mode=0o700)
        (path / BLOCKS_DIRECTORY).mkdir(mode=0o700)
        # The files of LMDB 0.9 (0) and 1.0 are mutually unreadable, and the default may change.
        return cls._open(path, is_new=True, sync=sync_commits, lib_version=0)

    @classmethod
    def open(cls, path: Path, *, read_only: bool = False) -> LmdbEngine:
        """Opens an existing environment. `read_only` skips `pad_truncated_file`, so a truncated file may then
        crash the process.

        Raises StorageError, CorruptionError, OSError, and DataDirectoryError for a newer format.
        """
        # LMDB would silently initialize a missing or empty file.
        file = path / _DATA_FILE
        if not file.exists() or not file.stat().st_size:
            raise CorruptionError(f"{file} is empty or missing; {RESEED}")
        if not read_only:
            # A kill may precede the unlinking of an undo file, and a power loss may revert it.
            for leftover in path.glob(_UNDO_FILE.format("*")):
                leftover.unlink()
            return cls._open(path, is_new=False)
        with errors_of(file, _CHECK_OWNER):
            environment = open_read_only(file)
        try:
            return cls(file, environment, is_new=False, read_only=True)
        except BaseException:
            environment.close()
            raise

    @classmethod
    def _open(cls, path: Path, *, is_new: bool, **options: Any) -> LmdbEngine:
        file = path / _DATA_FILE
        _reserve_readers(path / _LOCK_FILE)
        with errors_of(file, _CHECK_OWNER):
            environment = lmdb.open(
                str(path),
                map_size=_map_bytes(file),
                create=False,
                mode=0o600,
                max_dbs=3,
                max_readers=READERS_MAX,
                readahead=False,
                **options,
            )
        try:
            pad_truncated_file(file, environment)
            return cls(file, environment, is_new=is_new)
        except BaseException:
            environment.close()
            raise

    @property
    def applied(self) -> Applied | None:
        return self._applied

    @property
    def history(self) -> HistoryExtent | None:
        return self._history

    @property
    def usage(self) -> StateUsage:
        with errors_of(self._file):
            with self._environment.begin() as transaction:
                tables = [transaction.stat(db) for db in (self._rows, self._blocks, self._meta)]
            main = self._environment.stat()
            pages = sum(
                stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"] for stat in (main, *tables)
            )
            in_use_bytes = (pages + _META_PAGES) * main["psize"]
            return StateUsage(
                rows_bytes=in_use_bytes,
                reusable_bytes=max(0, _used_bytes(self._environment) - in_use_bytes),
                history_bytes=self._block_files.size_bytes,
                map_bytes=self._environment.info()["map_size"],
            )

    @property
    def sizes(self) -> StateSizes:
        return self._tally.sizes

    def grow(self) -> None:
        with errors_of(self._file):
            map_bytes = self._environment.info()["map_size"]
            wanted_bytes = map_size.grown(map_bytes, _used_bytes(self._environment))
            if wanted_bytes > map_bytes:
                self._environment.set_mapsize(wanted_bytes)

    def write(self, rows: Iterable[Row], applied: Applied, history: HistoryWrite | None = None) -> None:
        with self._transaction(applied) as (transaction, tally):
            self._put_rows(transaction, rows, tally)
            if tally.uncounted is not None:
                self._count_next(transaction, tally)
            if history is not None:
                self._put_history(transaction, history)
            transaction.put(_APPLIED_KEY, encode_applied(applied, self.cleaned), db=self._meta)
        self._applied = applied
        if history is not None:
            self._history = history.extent

    def append(self, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """See `Engine.append`."""
        with self._transaction(self._applied) as (transaction, tally), transaction.cursor() as cursor:
            for chunk in _chunks(rows):
                self._append(cursor, chunk)
                for key, value in chunk:
                    tally.add(key, len(key) + len(value))

    def _append(self, cursor: lmdb.Cursor, rows: list[tuple[bytes, bytes]]) -> None:
        """Adds rows after the last one. The binding skips a row that is out of order, without an error."""
        consumed, added = cursor.putmulti([(key, _stored(key, value)) for key, value in rows], append=True)
        if added != consumed:
            raise DamagedStateError(self._file, f"a key from {rows[0][0][:32].hex()} on is out of order")

    def sync(self) -> None:
        """Makes everything written durable, also without `sync_commits`."""
        with errors_of(self._file):
            self._environment.sync(True)

    def reader(self) -> LmdbReader:
        self._check_usable()
        self._had_reader = True
        with errors_of(self._file):
            return LmdbReader(
                self._file,
                self._environment.begin(db=self._rows),
                self._blocks,
                self._block_files,
                self._open_pages if lmdb_pages.IS_SUPPORTED else None,
            )

    def _open_pages(
        self, transaction: lmdb.Transaction, verifies_all: bool
    ) -> tuple[lmdb_pages.Pages, bytes]:
        """Returns the file's pages and the tree of the rows. `verifies_all` verifies the other tables."""
        pages = lmdb_pages.Pages(self._file, self._descriptor, self._environment.stat()["psize"])
        if verifies_all:
            pages.verify_allocation(transaction.id())
        rows, blocks, meta = (
            bytes(transaction.get(name, db=self._main) or b"") for name in (_ROWS, _HISTORY, _META)
        )
        if verifies_all:
            for key, stored in pages.rows(blocks):
                _block_entry(self._file, key, stored)
            for key, stored in pages.rows(meta):
                decode_record(self._file, stored if key in _RECORDS else b"", "state")
        return pages, rows

    def new_undo(self) -> LmdbUndo:
        self._undo_files += 1
        return LmdbUndo(self._file.with_name(_UNDO_FILE.format(self._undo_files)))

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
        self._environment.close()
        self._block_files.close()

    def _check_usable(self) -> None:
        if self._has_failed:
            raise StorageError(
                f"{self._file}: an earlier write failed, so the contents on disk are unknown; {CHECK_DISK}"
            )

    @contextlib.contextmanager
    def _transaction(self, applied: Applied | None) -> Iterator[tuple[lmdb.Transaction, Tally]]:
        """Runs a write transaction, and stores the updated sizes in it.

        Exhaustion is rolled back, and may be retried. Any other failure disables the engine, because LMDB
        would accept another commit although the disk's contents are unknown.
        """
        self._check_usable()
        tally = self._tally.copy()
        try:
            if not self._had_reader:
                self.grow()
            with errors_of(self._file), self._environment.begin(db=self._rows, write=True) as transaction:
                yield transaction, tally
                record = tally.to_record(0 if applied is None else applied.index)
                transaction.put(_SIZES_KEY, encode_record(record), db=self._meta)
            self._tally = tally
        except ExhaustedError:
            self._roll_back()
            raise
        except BaseException:
            self._has_failed = True
            raise

    def _roll_back(self) -> None:
        """Frees the disk space that a failed transaction has taken, which the log may need. It also removes a
        partial page, which `pad_truncated_file` could take for corruption."""
        try:
            with errors_of(self._file):
                self._block_files.roll_back(self._block_at_end(last=True))
                oldest = self._block_at_end(last=False)
                self._oldest_file = 0 if oldest is None else oldest.file
                size_bytes = self._file.stat().st_size
                whole_bytes = size_bytes - size_bytes % self._environment.stat()["psize"]
                os.truncate(self._file, min(whole_bytes, _used_bytes(self._environment)))
        except StorageError:
            self._has_failed = True
            raise

    def _block_at_end(self, *, last: bool) -> Location | None:
        """Returns the location of the first or last committed block, or None if there is none."""
        with self._environment.begin() as transaction, transaction.cursor(self._blocks) as cursor:
            if not (cursor.last() if last else cursor.first()):
                return None
            return _block_entry(self._file, *_item(cursor))[0]

    @staticmethod
    def _put_rows(transaction: lmdb.Transaction, rows: Iterable[Row], tally: Tally) -> None:
        with transaction.cursor() as cursor:
            for chunk in _chunks(rows):
                _put_chunk(cursor, chunk, tally)

    @staticmethod
    def _count_next(transaction: lmdb.Transaction, tally: Tally) -> None:
        """Counts the next part of a state whose `sizes` are incomplete."""
        with transaction.cursor() as cursor:
            rows = _rows_of(cursor.iternext()) if cursor.set_range(tally.uncounted or b"") else ()
            tally.count_next(
                (key, len(key) + len(stored) - CHECKSUM_BYTES)
                for chunk in _chunks(rows)
                for key, stored in chunk
            )

    def _put_history(self, transaction: lmdb.Transaction, history: HistoryWrite) -> None:
        """Appends the new history blocks, and drops the obsolete ones from the database."""
        files = self._block_files
        # These files became obsolete in the previous write. It could not delete them, because it might have
        # been aborted, and the store's read transaction still listed their blocks.
        files.drop_before(self._oldest_file)
        with transaction.cursor(self._blocks) as cursor:
            for key, label, contents in history.blocks():
                location = files.append(contents)
                checksum = row_checksum(key, contents)
                entry = _BLOCK_ENTRY.pack(location.file, location.offset, location.size_bytes, checksum)
                self._append(cursor, [(key, entry + label)])
            # Before the commit, or a power loss could leave locations of blocks that were never written.
            files.sync()
            self._oldest_file = files.next_file
            while cursor.first():
                location, _, label = _block_entry(self._file, *_item(cursor))
                if not history.obsolete(label):
                    self._oldest_file = location.file
                    break
                cursor.delete()
        transaction.put(_EXTENT_KEY, encode_record(asdict(history.extent)), db=self._meta)

    def _open_block_files(self, *, read_only: bool) -> tuple[BlockFiles, int]:
        """Returns the block files, and the number of the oldest one in use. Deletes orphans unless
        `read_only`. Raises StorageError, CorruptionError."""
        with errors_of(self._file):
            oldest, newest = self._block_at_end(last=False), self._block_at_end(last=True)
            first = 0 if oldest is None else oldest.file
            last = 0 if newest is None else newest.file
            files = BlockFiles(self._file.parent / BLOCKS_DIRECTORY, first, last)
            if not read_only:
                files.drop_orphans()
            return files, first

    def _get_record(self, key: bytes) -> bytes | None:
        with errors_of(self._file), self._environment.begin(db=self._meta) as transaction:
            stored: bytes | None = transaction.get(key)
            return stored

    def _read_tally(self, applied: Applied) -> Tally:
        stored = self._get_record(_SIZES_KEY)
        record = None if stored is None else decode_record(self._file, stored, "sizes")
        return Tally.from_record(record, applied.index)

    def _read_extent(self) -> HistoryExtent | None:
        stored = self._get_record(_EXTENT_KEY)
        return None if stored is None else HistoryExtent(**decode_record(self._file, stored, "history"))


class LmdbReader:
    """Implements `EngineReader`: one read transaction."""

    __slots__ = (
        "_block_files",
        "_blocks",
        "_cursor",
        "_file",
        "_gaps",
        "_large_bytes",
        "_open_pages",
        "_transaction",
    )

    def __init__(
        self,
        file: Path,
        transaction: lmdb.Transaction,
        blocks: Any,
        block_files: BlockFiles,
        open_pages: Callable[[lmdb.Transaction, bool], tuple[lmdb_pages.Pages, bytes]] | None = None,
    ) -> None:
        self._open_pages = open_pages
        self._gaps: set[tuple[bytes, bytes]] = set()
        """The keys of rows that are verified to be adjacent, where one of them is large."""
        self._large_bytes = 0
        """The size of the large rows that the last `_verify_gap` has read."""
        self._file = file
        self._transaction = transaction
        self._cursor: Any = transaction.cursor()
        """For searches. A cursor first checks its current leaf page, which often has the next key of a
        batch."""
        self._blocks = blocks
        """The `history` database. The binding does not export its type."""
        self._block_files = block_files

    def get(self, key: bytes) -> bytes | None:
        try:
            stored: bytes | None = self._cursor.get(key)
        except lmdb.Error as error:  # `errors_of` would cost more than the lookup
            raise translated(error, self._file) from error
        return None if stored is None else _checked(self._file, key, stored)

    def verify_miss(self, key: bytes) -> int:
        try:
            if self._verify_gap(key)[1] == key:
                raise _misled(self._file, key)
        except lmdb.Error as error:
            raise translated(error, self._file) from error
        return self._large_bytes

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        try:
            if not reverse:
                first = self._verify_gap(start)[1]
            elif end is None:
                first = self._neighbor() if self._cursor.last() else b""
            else:
                first = self._verify_gap(end)[0]
            if not first or first < start or (end is not None and first >= end):
                return
            # The scan takes over the cursor, which is on the right page already.
            cursor, self._cursor = self._cursor, self._transaction.cursor()
            with cursor:
                if not cursor.set_key(first):
                    raise _misled(self._file, first)
                for key, stored in _rows_of(cursor.iterprev() if reverse else cursor.iternext()):
                    value = _checked(self._file, key, stored)  # first, because damage may end the range
                    if key < start and not reverse:
                        raise _misled(self._file, start)
                    if key < start or (end is not None and key >= end):
                        return
                    yield key, value
        except lmdb.Error as error:
            raise translated(error, self._file) from error

    def _verify_gap(self, key: bytes) -> tuple[bytes, bytes]:
        """Returns the key of the last row before `key` and of the next row, each empty if there is none.

        A damaged key or branch that misleads a search leaves the cursor beside that key, or beside a row on
        the wrong side. Verifying both neighbors therefore shows that the search has missed no row."""
        self._large_bytes = 0
        gap = self._find_gap(key, False) if self._gaps else None
        if gap is None or gap not in self._gaps:
            gap = self._find_gap(key, True)
            if self._large_bytes:
                if len(self._gaps) >= _GAPS_MAX:
                    self._gaps.clear()
                self._gaps.add(gap)
        return gap

    def _find_gap(self, key: bytes, reads_rows: bool) -> tuple[bytes, bytes]:
        """Like `_verify_gap`. Without `reads_rows`, it verifies only the order of the keys."""
        cursor = self._cursor
        before = after = b""
        if cursor.set_range(key):
            after = self._neighbor() if reads_rows else cursor.key()
            if after < key:
                raise _misled(self._file, key)
        if cursor.prev() if after else cursor.last():
            before = self._neighbor() if reads_rows else cursor.key()
            if before >= key:
                raise _misled(self._file, key)
        return before, after

    def _neighbor(self) -> bytes:
        """Verifies the cursor's row, and returns its key."""
        row: tuple[bytes, bytes] = self._cursor.item()
        key, stored = row
        if len(stored) > _LARGE_ROW_BYTES:
            self._large_bytes += len(stored)
        _checked(self._file, key, stored)
        return key

    def stream(self, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes]]:
        size_bytes = 0
        for key, value in self.scan(start, end):
            yield key, value
            size_bytes += len(key) + len(value)
            if size_bytes >= LONG_SCAN_BYTES:
                yield from self.walk(key + b"\0", end)
                return

    def walk(self, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes]]:
        if self._open_pages is None:
            yield from self.scan(start, end)
            return
        with errors_of(self._file):
            pages, tree = self._open_pages(self._transaction, not start)
            for key, stored in pages.rows(tree, start, end):
                yield key, _checked(self._file, key, stored)

    def keys(self, start: bytes, end: bytes) -> Iterator[list[bytes]]:
        if self._open_pages is None:
            yield from ([key] for key, _ in self.scan(start, end))
            return
        with errors_of(self._file):
            pages, tree = self._open_pages(self._transaction, False)
            yield from pages.keys(tree, start, end)
            # Only a key beside a bound can cross it through damage, and stay in order.
            self._verify_gap(start)
            self._verify_gap(end)

    def history(self, key: bytes) -> Iterator[bytes]:
        with errors_of(self._file), self._transaction.cursor(self._blocks) as cursor:
            if not cursor.set_range(key):
                found = cursor.last()
            else:
                found = cursor.key() == key or cursor.prev() or cursor.first()
            for block_key, stored in _rows_of(cursor.iternext()) if found else ():
                location, checksum, _ = _block_entry(self._file, block_key, stored)
                contents = self._block_files.read(location)
                if row_checksum(block_key, contents) != checksum:
                    raise DamagedStateError(
                        "the watch history",
                        f"{self._block_files.path(location)}, offset {location.offset}: checksum mismatch in "
                        f"{location.size_bytes} bytes",
                    )
                yield contents

    def close(self) -> None:
        self._cursor.close()
        self._transaction.abort()


def _put_chunk(cursor: lmdb.Cursor, chunk: list[Row], tally: Tally) -> None:
    """Writes rows and tombstones, and counts the size changes. `pop` and `replace` return the old value,
    which saves a second lookup."""
    pop, replace = cursor.pop, cursor.replace
    for key, value in chunk:
        if value is None:
            old, change_bytes = pop(key), 0
        else:
            old, change_bytes = replace(key, _stored(key, value)), len(key) + len(value)
        if old is not None:
            change_bytes -= len(key) + len(old) - _CHECKSUM_BYTES
        if change_bytes:
            tally.add(key, change_bytes)


def _stored(key: bytes, value: bytes) -> bytes:
    """Appends a value's checksum. It also covers the key, so that a value under the wrong key is detected."""
    return binary.numbered(value, b"", row_hash(key, value))


def _checked(file: Path, key: bytes, stored: bytes) -> bytes:
    """Verifies and removes the checksum of a stored value. Raises CorruptionError."""
    value = stored[:-_CHECKSUM_BYTES]
    if len(stored) < _CHECKSUM_BYTES or binary.number_at(stored, len(value)) != row_hash(key, value):
        raise DamagedStateError(file, f"checksum mismatch in the value of key {key[:32].hex()}")
    return value


def _misled(file: Path, key: bytes) -> DamagedStateError:
    return DamagedStateError(file, f"the search for key {key[:32].hex()} has ended in the wrong place")


def _block_entry(file: Path, key: bytes, stored: bytes) -> tuple[Location, bytes, bytes]:
    """Decodes a row of the `history` database into a block's location, checksum and label."""
    entry = _checked(file, key, stored)
    number, offset, size_bytes, checksum = _BLOCK_ENTRY.unpack_from(entry)
    return Location(number, offset, size_bytes), checksum, entry[_BLOCK_ENTRY.size :]


def _item(cursor: lmdb.Cursor) -> tuple[bytes, bytes]:
    """Returns the cursor's row, typed as in `_rows_of`."""
    return cast(tuple[bytes, bytes], cursor.item())


def _rows_of(iterator: Iterator[tuple[Any, Any]]) -> Iterator[tuple[bytes, bytes]]:
    """Narrows the type for mypy. Rows are `bytes`, because no transaction here sets `buffers`."""
    return iterator


def _chunks(rows: Iterable[_Row]) -> Iterator[list[_Row]]:
    """Yields the rows in chunks, and sleeps after each so that the event loop gets the GIL."""
    remaining = iter(rows)
    while chunk := list(islice(remaining, WRITE_CHUNK_ROWS)):
        yield chunk
        time.sleep(WRITE_PAUSE_S)


def open_read_only(file: Path) -> lmdb.Environment:
    """Opens the environment of a data file without a lock. Raises lmdb.Error."""
    return lmdb.open(str(file.parent), map_size=_map_bytes(file), max_dbs=3, readonly=True, lock=False)


def _map_bytes(file: Path) -> int:
    return map_size.for_data(file.stat().st_size if file.exists() else 0)


def _used_bytes(environment: lmdb.Environment) -> int:
    """Returns the size up to the last committed page, including free pages."""
    return int((environment.info()["last_pgno"] + 1) * environment.stat()["psize"])


def _reserve_readers(file: Path) -> None:
    """Allocates LMDB's reader table, because a write to a mapped page without disk space kills the process.
    Raises OSError."""
    size_bytes = _READERS_HEADER_BYTES + READERS_MAX * _READER_BYTES
    # Closing a descriptor would release LMDB's locks, if this process has the environment open already.
    # And on a full disk, some file systems refuse even a range that is allocated.
    if file.exists() and file.stat().st_blocks * 512 >= size_bytes:
        return
    descriptor = os.open(file, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        reserve(descriptor, 0, size_bytes)
    finally:
        os.close(descriptor)


def pad_truncated_file(file: Path, environment: lmdb.Environment) -> None:
    """Extends a short data file with zeros, because reading a mapped page beyond its end raises SIGBUS. LMDB
    or a checksum then reports any lost page as corruption.

    A short file alone is no error: LMDB never writes final pages that one transaction has both allocated and
    freed. Raises CorruptionError for an implausible size.
    """
    used, size_bytes = _used_bytes(environment), file.stat().st_size
    if used > size_bytes + map_size.INITIAL_BYTES:
        raise CorruptionError(f"{file} reports an invalid size of {used} bytes; {RESEED}")
    if size_bytes < used:
        if size_bytes % environment.stat()["psize"]:
            raise CorruptionError(f"{file} ends in the middle of a page; {RESEED}")
        os.truncate(file, used)
