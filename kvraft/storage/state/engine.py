"""The interface of the storage engine below the memory tables: durable, ordered rows at one applied index."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple, Protocol

from kvraft.storage.interfaces import Applied, Cleaned, HistoryExtent, StateReader, StateSizes, StateUsage

Row = tuple[bytes, bytes | None]
"""A key and its value. A value of None is a tombstone."""
WRITE_CHUNK_ROWS = 256
WRITE_PAUSE_S = 50e-6
"""The flushing thread pauses after each chunk of rows; `lmdb_engine` has the reason and measurements."""


class Block(NamedTuple):
    """Consecutive changes of the watch history (`history`)."""

    key: bytes
    """Orders the blocks by their first change."""
    label: bytes
    """A summary, from which retention is decided without reading the contents."""
    contents: bytes


class EngineReader(StateReader, Protocol):
    """A read transaction, which sees no later writes. One thread may use it at a time."""

    def get(self, key: bytes) -> bytes | None:
        """Verifies the row that it returns, but not a miss. A scan verifies both."""
        ...

    def verify_miss(self, key: bytes) -> int:
        """Raises DamagedStateError if a damaged key may have hidden this one from `get`. It costs about three
        lookups, and more beside large rows, for which it returns the number of bytes that it has read."""
        ...

    def stream(self, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes]]:
        """Like an ascending `scan`, with readahead if it turns out to be long."""
        ...

    def walk(self, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes]]:
        """Like `stream`, but verifies each page first, so that damage cannot crash the process."""
        ...

    def keys(self, start: bytes, end: bytes) -> Iterator[list[bytes]]:
        """Like `walk`, but yields only the keys, in lists from up to 64 pages. It verifies checksums only
        beside the bounds, after the last list."""
        ...

    def history(self, key: bytes) -> Iterator[bytes]:
        """Yields the contents of history blocks in key order. It starts at the last block whose key is at
        most `key`, or else at the first. The second write after the reader was opened may delete their
        files."""
        ...

    def close(self) -> None:
        """Ends the transaction. It is idempotent, but must not run during a read."""
        ...


class Undo(Protocol):
    """The old values of the rows that have changed under a read snapshot; None if a row did not exist. One
    thread at a time. The methods raise StorageError."""

    size_bytes: int
    """The disk space that it takes."""

    def add(self, rows: Iterable[Row], needed_from: bytes) -> None:
        """Adds the rows whose keys are new, all or none. It may drop the keys before `needed_from`."""
        ...

    def find(self, key: bytes) -> Row | None: ...

    def scan(self, start: bytes, end: bytes | None, *, reverse: bool) -> Iterator[Row]:
        """Rows may be added during the iteration, which may miss them."""
        ...

    def close(self) -> None: ...


class HistoryWrite(Protocol):
    """The watch history's part of a transaction. The engine uses the members in this order, because each
    depends on the totals that the previous one has updated."""

    def blocks(self) -> Iterator[Block]:
        """Yields the new blocks. Their keys ascend, and follow all stored ones."""
        ...

    def obsolete(self, label: bytes) -> bool:
        """Returns whether to delete the oldest remaining block. The engine calls it until it returns
        False."""
        ...

    @property
    def extent(self) -> HistoryExtent:
        """The extent after these additions and deletions."""
        ...


class Engine(Protocol):
    """Durable rows. `write`, `append`, `reader`, `usage` and `new_undo` may run in the flushing thread, and
    the rest only in the owner's."""

    cleaned: Cleaned | None
    """The erasure watermark, which the next `write` stores. None in a new engine until it is set."""

    @property
    def applied(self) -> Applied | None:
        """The last entry that the rows include; None before the first `write`."""
        ...

    @property
    def history(self) -> HistoryExtent | None:
        """The extent of the watch history; None if none was ever written."""
        ...

    @property
    def usage(self) -> StateUsage:
        """The disk usage. Raises StorageError."""
        ...

    @property
    def sizes(self) -> StateSizes:
        """The bytes by kind and shard. While they are incomplete, each `write` counts more rows."""
        ...

    def grow(self) -> None:
        """Enlarges the memory map if that is due. No transaction may be open, because remapping invalidates
        its pointers. Raises StorageError."""
        ...

    def write(self, rows: Iterable[Row], applied: Applied, history: HistoryWrite | None = None) -> None:
        """Commits rows in ascending key order, their applied index and any history atomically.

        After ExhaustedError, nothing has changed. After any other StorageError, the engine rejects every
        further `write` and `reader`.
        """
        ...

    def append(self, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Bulk-loads rows in one transaction. Their keys must ascend, and follow all stored ones. Raises
        StorageError."""
        ...

    def reader(self) -> EngineReader:
        """Opens a read transaction at the last commit."""
        ...

    def new_undo(self) -> Undo:
        """Creates an empty undo file, in the thread that writes. Raises StorageError."""
        ...

    def close(self) -> None:
        """Idempotent. The readers must be closed."""
        ...
