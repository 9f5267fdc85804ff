"""The write-ahead log: append, read and compact.

Each append is one record in one synchronous write, and appends never overlap. A valid record therefore proves
that all earlier ones were durable, which `recovery` relies on. On a full disk, the retry writes the same
bytes at the same offset, and so covers the remains of the failed attempt.

A segment's first record repeats the hard state, the installed snapshot and the last index and term, so
compaction only has to drop older files.
"""

from __future__ import annotations

import errno
import os
import secrets
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from kvraft.process.directories import create_directory, fsync_directory, opened_directory
from kvraft.raft.types import Entry, HardState, Index, Term
from kvraft.storage.direct_file import BUFFER_BYTES, PAGE_BYTES, DirectFile, StartWrite
from kvraft.storage.errors import (
    DataDirectoryError,
    ExhaustedError,
    StorageError,
    is_exhaustion,
    storage_error,
)
from kvraft.storage.interfaces import Identity, InstalledSnapshot, LogWrite, RecoveredLog
from kvraft.storage.log.catalog import LogCatalog
from kvraft.storage.log.contents import (
    DECODERS,
    Decoders,
    MalformedContentsError,
    SegmentStart,
    encode_start,
    encode_write,
)
from kvraft.storage.log.preallocation import NEXT_NAME, SPARE_NAME, Spares
from kvraft.storage.log.record import (
    FIRST_CHAIN,
    Kind,
    encode_record,
    intact_body,
    parse_header,
    record_bytes,
)
from kvraft.storage.log.recovery import Recovery, corruption, recover
from kvraft.storage.log.segment import Segment, fill_with_zeros, segment_path, segment_paths

SEGMENT_BYTES = 64 << 20
_WRITE = Kind.WRITE
_READ_BYTES = 8192
"""Enough for most records; the rest of a longer one is read when its header is known."""


@dataclass
class _Record:
    """An encoded write, for the end of the active segment."""

    write: LogWrite
    previous_term: Term
    data: bytes
    chain: bytes


class SegmentedLog:
    """Implements `kvraft.storage.interfaces.LogStorage` on the files of one directory.

    Invariants:

    - The catalog, `_chain`, `_next_sequence` and `_end_offset` reflect only durable records.
    - The active segment is zero from `_end_offset` on, except for an unfinished or failed append.
    - Once `_failure` is set, no append succeeds.
    """

    __slots__ = (
        "_begun",
        "_catalog",
        "_chain",
        "_decoders",
        "_directory",
        "_end_offset",
        "_failure",
        "_is_fresh",
        "_lock",
        "_next_sequence",
        "_read_lock",
        "_recovered",
        "_segment_bytes",
        "_spare_due_offset",
        "_spares",
    )

    def __init__(
        self, directory: Path, recovery: Recovery, segment_bytes: int, decoders: Decoders = DECODERS
    ) -> None:
        """See `create` and `open`."""
        assert segment_bytes > 0, segment_bytes
        assert segment_bytes % PAGE_BYTES == 0, segment_bytes
        catalog = recovery.catalog
        self._decoders = decoders
        self._directory = directory
        self._segment_bytes = segment_bytes
        self._catalog: LogCatalog = catalog
        self._lock = threading.Lock()
        """Guards the catalog. The event loop takes it, so it is never held during a system call."""
        self._read_lock = threading.Lock()
        """Held from finding a record until it is read, so that no segment is closed or recycled under a
        reader. It is taken before `_lock`."""
        self._next_sequence = recovery.next_sequence
        self._chain = recovery.chain
        self._end_offset = recovery.end_offset
        self._is_fresh = False
        """Whether the active segment has no record but its first one."""
        self._failure: str | None = None
        self._begun: _Record | None = None
        """The record between `begin_append` and `end_append`."""
        self._spares = Spares(directory, segment_bytes)
        self._spare_due_offset = catalog.segments[-1].size_bytes // 2
        """When to request the next spare: at half of the active segment, so that a small log needs no second
        file."""
        self._recovered = RecoveredLog(
            hard_state=catalog.hard_state,
            base_index=catalog.base_index,
            base_term=catalog.base_term,
            last_index=catalog.last_index,
            term_starts=catalog.term_starts(),
            installed_snapshot=catalog.installed_snapshot,
            torn_bytes=recovery.torn_bytes,
        )

    @classmethod
    def create(
        cls, directory: Path, identity: Identity, *, segment_bytes: int = SEGMENT_BYTES
    ) -> SegmentedLog:
        """Returns a new, empty log. Raises the errors of `initialize`."""
        cls.initialize(directory, identity, segment_bytes=segment_bytes)
        return cls.open(directory, segment_bytes=segment_bytes)

    @staticmethod
    def initialize(directory: Path, identity: Identity, *, segment_bytes: int) -> None:
        """Writes an empty log, without reading it back. A crash leaves either no log or this one.

        `segment_bytes` is a multiple of 4096. Raises DataDirectoryError if there is a log already,
        ValueError if the identity does not fit the format, StorageError.
        """
        start = SegmentStart(
            identity=identity,
            seed=secrets.randbits(64),
            segment_bytes=segment_bytes,
            last_index=Index(0),
            last_term=Term(0),
            previous_chain=FIRST_CHAIN,
            hard_state=HardState(Term(0), None),
            installed_snapshot=None,
        )
        contents, size_bytes = _encode_start_to_fit(start, 0)
        record, _ = encode_record(
            Kind.SEGMENT_START, contents, sequence=1, previous_chain=FIRST_CHAIN, offset=0
        )
        with _storage_errors("create a log", directory):
            create_directory(directory)
            if segment_paths(directory):
                raise DataDirectoryError(f"{directory} already holds a log; a new one was not created")
            fill_with_zeros(directory / NEXT_NAME, size_bytes)
            _publish_segment(directory, 1, record, size_bytes)

    @classmethod
    def open(cls, directory: Path, *, segment_bytes: int = SEGMENT_BYTES) -> SegmentedLog:
        """Recovers a log for writing. A torn tail is discarded, and reported in `recovered`. `segment_bytes`
        applies only to new segments.

        Raises CorruptionError, StorageError, and DataDirectoryError if there is no log.
        """
        with _storage_errors("open the log", directory):
            if not segment_paths(directory):
                raise DataDirectoryError(f"{directory} holds no log; was the node ever initialized?")
            # Before any change, so that a corrupt log stays as it is for diagnosis.
            recovery = recover(directory)
            (directory / SPARE_NAME).unlink(missing_ok=True)
            (directory / NEXT_NAME).unlink(missing_ok=True)
            _repair_tail(recovery)
            # The previous process may have been killed between renaming a segment and this fsync.
            fsync_directory(directory)
        log = cls(directory, recovery, segment_bytes)
        # Drops the segments that a snapshot superseded just before a crash.
        log.compact(recovery.catalog.base_index)
        return log

    @classmethod
    def examine(cls, directory: Path, decoders: Decoders = DECODERS) -> SegmentedLog:
        """Opens a log for reading, without repairing it. No other process may be writing it. Raises the
        errors of `open`."""
        with _storage_errors("read the log", directory):
            if not segment_paths(directory):
                raise DataDirectoryError(f"{directory} holds no log")
            return cls(directory, recover(directory, decoders), SEGMENT_BYTES, decoders)

    @property
    def identity(self) -> Identity:
        return self._catalog.identity

    @property
    def recovered(self) -> RecoveredLog:
        return self._recovered

    @property
    def size_bytes(self) -> int:
        with self._lock:
            return self._catalog.size_bytes + self._spares.size_bytes

    @property
    def is_tidy(self) -> bool:
        return self._spares.is_tidy

    def append(self, write: LogWrite) -> None:
        """See `LogStorage.append`."""
        if self._failure is not None:
            raise StorageError(self._failure)
        previous_term = self._check_write(write)
        contents = encode_write(write, previous_term)
        try:
            # A snapshot starts a new segment, so that all earlier bytes can be deleted, erased data included.
            restarts_log = write.installed_snapshot is not None and not self._is_fresh
            if restarts_log or not self._fits(contents):
                self._roll(record_bytes(len(contents)))
            record = self._encode(write, previous_term, contents)
            self._catalog.segments[-1].write(record.data, self._end_offset)
        except OSError as error:
            raise self._write_error(error) from error
        self._note_durable(record)

    def begin_append(self, write: LogWrite, start: StartWrite) -> bool:
        """Like `append`, but it never waits for the disk: `start` makes the only system call. Until
        `end_append`, the log may only be read. Returns False, and does nothing, if the write needs `append`.
        """
        if self._failure is not None or write.installed_snapshot is not None:
            return False
        previous_term = self._check_write(write)
        contents = encode_write(write, previous_term)
        if len(contents) > BUFFER_BYTES or not self._fits(contents):
            return False
        record = self._encode(write, previous_term, contents)
        if not self._catalog.segments[-1].begin_write(record.data, self._end_offset, start):
            return False
        self._begun = record
        return True

    def end_append(self, result: Callable[[], int]) -> None:
        """Completes `begin_append`. `result` returns or raises what the system call did. Raises the errors of
        `append`, which must then make the retry."""
        record, self._begun = self._begun, None
        assert record is not None
        try:
            self._catalog.segments[-1].end_write(result())
        except OSError as error:
            raise self._write_error(error) from error
        self._note_durable(record)

    def _fits(self, contents: bytes) -> bool:
        """Returns whether the active segment has room for a record of these contents."""
        return self._end_offset + record_bytes(len(contents)) <= self._catalog.segments[-1].size_bytes

    def _encode(self, write: LogWrite, previous_term: Term, contents: bytes) -> _Record:
        data, chain = encode_record(
            _WRITE,
            contents,
            sequence=self._next_sequence,
            previous_chain=self._chain,
            offset=self._end_offset,
            seed=self._catalog.seed,
        )
        return _Record(write, previous_term, data, chain)

    def _write_error(self, error: OSError) -> StorageError:
        """Returns the error of a failed write, and disables the log unless the disk is only full."""
        if is_exhaustion(error):
            return ExhaustedError(
                f"the log in {self._directory} cannot be written: {error}. The write is retried until "
                "space is available"
            )
        self._failure = (
            f"a write to the log in {self._directory} failed: {error}. The contents on disk are "
            "unknown, so writes are disabled until a restart: check the disk and file system, then "
            "start the node again"
        )
        return StorageError(self._failure)

    def _note_durable(self, record: _Record) -> None:
        """Adds a record to the log. This must follow its write, so that a retry encodes the same record, and
        no segment is retired before the snapshot that supersedes it is durable."""
        offset = self._end_offset
        self._is_fresh = False
        self._chain = record.chain
        self._next_sequence += 1
        self._end_offset = offset + len(record.data)
        superseded: list[Segment] = []
        with self._lock:
            self._catalog.apply(record.write, record.previous_term, offset)
            if record.write.installed_snapshot is not None:
                superseded = self._catalog.drop_all_but_last()
        if superseded:
            self._retire(superseded)
        if self._end_offset >= self._spare_due_offset:
            self._spares.prepare()
            self._spare_due_offset += self._catalog.segments[-1].size_bytes // 8

    def entries(self, first: Index, last: Index, bytes_max: int) -> list[Entry]:
        """See `LogStorage.entries`."""
        assert first <= last, (first, last)
        found: list[Entry] = []
        size_bytes = 0
        # Raises LookupError for a range beyond the log, even if `bytes_max` would end it earlier.
        with self._lock:
            self._catalog.find(last)
        next_index = first
        while next_index <= last:
            for entry in self._read_entries(next_index):
                if entry.index > last:
                    break
                size_bytes += entry.size_bytes
                if size_bytes > bytes_max and found:
                    return found
                found.append(entry)
            next_index = Index(found[-1].index + 1)
        return found

    def plan_compaction(self, index: Index, retained_bytes: int) -> Index:
        """See `LogStorage.plan_compaction`."""
        with self._lock:
            return self._catalog.plan_drop(index, retained_bytes)

    def compact(self, base_index: Index) -> None:
        """See `LogStorage.compact`. The files are deleted or recycled in the background."""
        with self._lock:
            dropped = self._catalog.drop(base_index)
        if dropped:
            self._retire(dropped)

    def _retire(self, segments: list[Segment]) -> None:
        """Disposes of segments that the catalog has dropped, after any read that is still in progress."""
        with self._read_lock:
            _close_all(segments)
        self._spares.retire(segments)

    def rebase(self, snapshot: InstalledSnapshot) -> None:
        """See `LogStorage.rebase`."""
        catalog, index = self._catalog, snapshot.metadata.index
        assert catalog.base_index <= index <= catalog.last_index, (
            index,
            catalog.base_index,
            catalog.last_index,
        )
        kept = (
            self.entries(Index(index + 1), catalog.last_index, sys.maxsize)
            if index < catalog.last_index
            else []
        )
        # One record for both. With two, a crash between them would lose acknowledged entries.
        self.append(LogWrite(installed_snapshot=snapshot, entries=tuple(kept)))

    def close(self) -> None:
        """Waits for the background work, and closes the files."""
        self._failure = f"the log in {self._directory} is closed"
        self._spares.close()
        with self._read_lock:
            _close_all(self._catalog.segments)

    def _check_write(self, write: LogWrite) -> Term:
        """Asserts that the entries continue the log, and that their terms never decrease. Records store only
        the first index, so a gap would go unnoticed later. Returns the term of the preceding entry."""
        catalog, entries, snapshot = self._catalog, write.entries, write.installed_snapshot
        assert snapshot or write.hard_state or entries, "an empty write"
        if not entries:
            return Term(0)
        before = Index(entries[0].index - 1)
        if snapshot is not None:
            assert before == snapshot.metadata.index, (before, snapshot)
            previous_term = snapshot.metadata.term
        else:
            previous_term = catalog.term(before)
        index, term = before, previous_term
        for entry in entries:
            assert entry.index == index + 1, (entry.index, index)
            assert entry.term >= term, (entry, term)
            index, term = entry.index, entry.term
        return previous_term

    def _roll(self, needed_bytes: int) -> None:
        """Starts a new segment that fits a record of this size, from the spare if possible. Raises
        OSError."""
        start = self._catalog.start_of_next_segment(self._segment_bytes, self._chain)
        contents, size_bytes = _encode_start_to_fit(start, needed_bytes)
        next_path = self._directory / NEXT_NAME
        if size_bytes != self._segment_bytes or not self._spares.take(next_path):
            _fill_next(next_path, size_bytes)
        sequence = self._next_sequence
        record, chain = encode_record(
            Kind.SEGMENT_START, contents, sequence=sequence, previous_chain=self._chain, offset=0
        )
        segment = _publish_segment(self._directory, sequence, record, size_bytes)
        self._chain = chain
        self._next_sequence += 1
        self._end_offset = len(record)
        self._is_fresh = True
        self._spare_due_offset = size_bytes // 2
        with self._read_lock:
            self._catalog.segments[-1].close()  # frees its writer; a read reopens it
        with self._lock:
            self._catalog.segments.append(segment)

    def _read_entries(self, first: Index) -> list[Entry]:
        """Returns the live entries of one record, from `first` on. It verifies the checksums again, so that
        damage since recovery is neither applied nor replicated."""
        with self._read_lock, _storage_errors("read the log", self._directory):
            with self._lock:
                segment, offset, last = self._catalog.find(first)
            data = segment.read(offset, _READ_BYTES)
            header = parse_header(memoryview(data), 0, self._catalog.seed)
            if header is not None and header.size_bytes > len(data):
                data += segment.read(offset + len(data), header.size_bytes - len(data))
        record = memoryview(data)
        body = None if header is None else intact_body(header, record, 0)
        if header is None or body is None or header.kind != Kind.WRITE:
            raise corruption(segment.path, offset, f"the record that holds entry {first} is damaged")
        try:
            write, _ = self._decoders.write(body[: header.length_bytes])
        except MalformedContentsError as error:
            raise corruption(
                segment.path, offset, f"the record of entry {first} has unreadable contents: {error}"
            ) from error
        if not write.entries or not write.entries[0].index <= first <= last <= write.entries[-1].index:
            raise corruption(segment.path, offset, f"entry {first} is not where it was written")
        start = write.entries[0].index
        return list(write.entries[first - start : last - start + 1])


def _encode_start_to_fit(start: SegmentStart, needed_bytes: int) -> tuple[bytes, int]:
    """Returns the payload of a segment's first record, and the file's size. Records never span segments, so
    the file is enlarged if one of `needed_bytes` would not fit."""
    contents = encode_start(start)
    needed_bytes += record_bytes(len(contents))
    if needed_bytes <= start.segment_bytes:
        return contents, start.segment_bytes
    size_bytes = -(-needed_bytes // PAGE_BYTES) * PAGE_BYTES
    return encode_start(replace(start, segment_bytes=size_bytes)), size_bytes


def _fill_next(path: Path, size_bytes: int) -> None:
    """Creates a zero-filled file when no spare fits. A partial file is deleted to free its space. Raises
    OSError."""
    try:
        fill_with_zeros(path, size_bytes)
    except OSError:
        path.unlink(missing_ok=True)
        raise


def _publish_segment(directory: Path, sequence: int, record: bytes, size_bytes: int) -> Segment:
    """Turns the zero-filled file `NEXT_NAME` into a durable segment. Raises OSError, which is retriable only
    before the rename."""
    path = segment_path(directory, sequence)
    # Opened first, so that running out of descriptors cannot happen after the rename.
    with opened_directory(directory) as descriptor:
        with DirectFile(directory / NEXT_NAME, synchronous=True) as file:
            file.write(0, record)
        # After the write, so that recovery never finds a segment without a valid first record.
        os.rename(directory / NEXT_NAME, path)
        try:
            # Before any append, or a power loss could undo the rename, and startup would delete acknowledged
            # entries with `NEXT_NAME`.
            os.fsync(descriptor)
        except OSError as error:  # always fatal, because a second fsync could falsely succeed
            raise OSError(errno.EIO, f"the name of {path} may not be durable: {error}") from error
    return Segment(path, size_bytes)


def _repair_tail(recovery: Recovery) -> None:
    """Writes the last intact record again, and zeros a torn tail. Raises OSError.

    That record may exist only in a cache, if the previous process died during its write. This process could
    acknowledge its entries, and then lose them in a power loss. An fsync is not enough, because Linux marks
    pages clean after a failed write. Earlier records were durable before the last one began.
    """
    active = recovery.catalog.segments[-1]
    end = recovery.end_offset
    active.write(active.read(recovery.last_offset, end - recovery.last_offset), recovery.last_offset)
    if recovery.torn_bytes:
        active.write(bytes(recovery.torn_bytes), end)


def _close_all(segments: list[Segment]) -> None:
    for segment in segments:
        segment.close()


@contextmanager
def _storage_errors(action: str, path: Path) -> Iterator[None]:
    """Converts OSError to a StorageError that names the action."""
    try:
        yield
    except OSError as error:
        raise storage_error(error, f"cannot {action} in {path}: {error}") from error
