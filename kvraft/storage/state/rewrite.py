"""An online copy of the state into new files, which purges deleted data and reclaims free pages.

LMDB leaves deleted rows in free pages, and never shrinks its file. Each flush advances the copy: it applies
its changes to the key range that is already copied, and then copies the next rows in key order. So no long
read transaction pins pages, and writes never pause. A read snapshot would not do, because the copy must equal
the latest flushed state when it replaces it. The copy is complete only if it has that state's digest.

The watch history is not copied, because it contains the previous values of rows.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass
from itertools import takewhile

from kvraft.api.digest import after_change
from kvraft.storage.errors import ExhaustedError
from kvraft.storage.interfaces import Applied, Cleaned
from kvraft.storage.state.engine import Engine, Row
from kvraft.storage.state.views import check_digest

COPY_BYTES_PER_FLUSH = 32 << 20
"""Adds less than 1 s to a flush. With a flush every 2 s, 1 GB takes about a minute."""
COMMIT_BYTES = 8 << 20
"""The size of one transaction of the copy."""


@dataclass(frozen=True, slots=True)
class RewriteTarget:
    """The empty generation that receives a rewrite."""

    generation: int
    engine: Engine
    sync_directories: Callable[[], None]
    """Makes its directory entries durable. Raises StorageError."""


class Rewrite:
    """Implements `kvraft.storage.interfaces.StateRewrite`. The flushing thread advances it, and the owner's
    thread changes it only between flushes.

    Invariant: after each flush, unless it has failed, the copy has exactly the source's rows up to
    `_position`, or all of them once it is complete.
    """

    __slots__ = (
        "_digest",
        "_new_target",
        "_position",
        "_target",
        "accepts_mismatch",
        "cleaned",
        "copied_bytes",
        "has_failed",
        "is_complete",
    )

    def __init__(self, new_target: Callable[[], RewriteTarget], cleaned: Cleaned) -> None:
        """The first flush calls `new_target`, so that creating the files does not block the owner's
        thread."""
        self._new_target = new_target
        self.cleaned = cleaned
        self._target: RewriteTarget | None = None
        self._position = b""
        """The last key that was copied."""
        self._digest = 0
        """Of the copy, until it is complete."""
        self.accepts_mismatch = False
        self.copied_bytes = 0
        self.is_complete = False
        self.has_failed = False

    @property
    def generation(self) -> int:
        return 0 if self._target is None else self._target.generation

    @property
    def engine(self) -> Engine:
        assert self._target is not None, "no flush has begun the copy"
        return self._target.engine

    def advance(self, source: Engine, flushed: Iterable[Row], applied: Applied) -> None:
        """Updates and extends the copy, after `source` has committed `flushed` at `applied`. Lack of space
        fails only the rewrite, and not the flush. Raises StorageError."""
        if self.has_failed:
            return
        try:
            self._copy(source, flushed, applied)
        except ExhaustedError:
            self.fail()

    def fail(self) -> None:
        """Marks the rewrite as failed. The copy receives no more flushes, so it no longer counts as
        complete."""
        self.is_complete, self.has_failed = False, True

    def _copy(self, source: Engine, flushed: Iterable[Row], applied: Applied) -> None:
        if self._target is None:
            self._target = self._new_target()
            self._target.engine.cleaned = self.cleaned
        engine = self._target.engine
        engine.grow()
        if self.is_complete:
            engine.write(flushed, applied)
            return
        # The scan will reach the later keys. Writing them now would break the key order of `append`.
        changes = list(takewhile(lambda row: row[0] <= self._position, flushed))
        with closing(engine.reader()) as copied:
            for key, value in changes:
                previous = copied.get(key)
                self._digest = after_change(self._digest, key, value, previous)
        engine.write(changes, applied)
        reader = source.reader()
        try:
            for _ in range(COPY_BYTES_PER_FLUSH // COMMIT_BYTES):
                before = self._position
                engine.grow()
                engine.append(self._next_batch(reader.walk(before, None)))
                if self._position == before:
                    if not self.accepts_mismatch:
                        check_digest(self._digest, applied)
                    # Before `is_complete`, which allows the log to refer to this generation.
                    self._target.sync_directories()
                    self.is_complete = True
                    return
        finally:
            reader.close()

    def close(self) -> None:
        """Closes the copy's engine, without deleting its files."""
        if self._target is not None:
            self._target.engine.close()

    def _next_batch(self, rows: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        """Yields the rows after `_position` for one transaction, and advances it."""
        size_bytes = 0
        for key, value in rows:
            if key == self._position:
                continue
            yield key, value
            self._position = key
            self._digest = after_change(self._digest, key, value, None)
            size_bytes += len(key) + len(value)
            self.copied_bytes += len(key) + len(value)
            if size_bytes >= COMMIT_BYTES:
                return
