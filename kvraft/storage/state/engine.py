"""What lies under the memory tables: ordered rows that survive a crash, as of one applied index."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple, Protocol

from kvraft.storage.interfaces import Applied, Cleaned, HistoryExtent, StateReader, StateSizes, StateUsage

Row = tuple[bytes, bytes | None]
"""A key and its value; None: the key is to be deleted."""
WRITE_CHUNK_ROWS = 256
WRITE_PAUSE_S = 50e-6
"""The flushing thread pauses after each chunk of rows; `lmdb_engine` has the reason and measurements."""


class Block(NamedTuple):
    """A part of the history."""

    key: bytes
    """Where it belongs among the others."""
    label: bytes
    """What is to be known of it without reading it."""
    contents: bytes


class EngineReader(StateReader, Protocol):
    """One moment of an engine, until it is closed. One thread at a time."""

    def stream(self, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes]]:
        """Like an ascending `scan`, with readahead if it turns out to be long."""
        ...

    def history(self, key: bytes) -> Iterator[bytes]:
        """Returns the contents of the blocks of the history in the order of their keys, from the last one on
        whose key is not after `key`; if there is none, from the first. Good until the write after the next
        one."""
        ...

    def close(self) -> None:
        """Idempotent. Never while another thread reads."""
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
    """What a write does to the history, step by step, in this order."""

    def blocks(self) -> Iterator[Block]:
        """Returns what is added, ascending, behind all that is there."""
        ...

    def obsolete(self, label: bytes) -> bool:
        """Asked for the first block, then for the next, until it has to stay: whether it goes."""
        ...

    @property
    def extent(self) -> HistoryExtent:
        """What there is after all that."""
        ...


class Engine(Protocol):
    """Durable rows. `write`, `append`, `reader`, `usage` and `new_undo` may run in a thread of their own,
    everything else in the owner's."""

    cleaned: Cleaned | None
    """What its files have never held; becomes durable with the next `write`. None in a new engine, until it
    is known."""

    @property
    def applied(self) -> Applied | None:
        """What the rows include; None in a new engine."""
        ...

    @property
    def history(self) -> HistoryExtent | None:
        """What the history holds; None where none was ever written."""
        ...

    @property
    def usage(self) -> StateUsage:
        """What it takes on the disk. Raises StorageError."""
        ...

    @property
    def sizes(self) -> StateSizes:
        """While they are incomplete, each `write` counts more rows."""
        ...

    def grow(self) -> None:
        """Raises the limit of its size, if that is due. Only while no reader is open and nothing is being
        written. Raises StorageError."""
        ...

    def write(self, rows: Iterable[Row], applied: Applied, history: HistoryWrite | None = None) -> None:
        """Makes rows, in ascending key order, what they include, and the history (None: nothing about it
        changes) durable: all or nothing.

        Raises ExhaustedError, after which nothing has changed, and StorageError: the engine is then dead and
        refuses every further `write` and `reader`.
        """
        ...

    def append(self, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Adds rows behind all others, in ascending order, in one transaction. Raises StorageError."""
        ...

    def reader(self) -> EngineReader:
        """Returns a moment of the rows."""
        ...

    def new_undo(self) -> Undo:
        """Creates an empty undo file, in the thread that writes. Raises StorageError."""
        ...

    def close(self) -> None:
        """Idempotent. The readers must be closed."""
        ...
