"""The state: an active table in memory, frozen ones on their way to disk, and an engine below."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from kvraft.api.digest import after_change
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, Term
from kvraft.storage.errors import CorruptionError, ExhaustedError, StorageError
from kvraft.storage.interfaces import Applied, Change, Cleaned, StateSizes, StateUsage
from kvraft.storage.row_access import RowAccess
from kvraft.storage.state import tables
from kvraft.storage.state.engine import Engine, EngineReader
from kvraft.storage.state.history import History, HistoryFlush
from kvraft.storage.state.rewrite import Rewrite, RewriteTarget
from kvraft.storage.state.tables import ROW_OVERHEAD_BYTES, ScanCost, Table

SMALL_TABLE_ROWS = 512
"""Tables frozen by views are joined up to this size, in about 0.1 ms: else each of many views between
two flushes would leave a table that every read must look into."""
CACHE_BYTES = 4 << 20
CACHED_ROW_BYTES_MAX = 256
"""Limits of the cache of small rows read from the engine, such as the user row that every send needs."""
ABSENT_KEYS_MAX = 20_000
"""Misses that are cached. Each message looks for blocks and revocations, which most users do not have."""
_SCAN_WORK, _TOMBSTONES_PER_WORK = 3, 3
_ABSENT: Any = object()


class _Flush:
    """Frozen tables on their way into the engine, and the applied index they stand for."""

    __slots__ = ("applied", "found_no_room", "history", "is_written", "tables")

    def __init__(self, frozen: tuple[Table, ...], applied: Applied, history: HistoryFlush | None) -> None:
        self.tables = frozen
        self.applied = applied
        self.history = history
        self.is_written = self.found_no_room = False
        """One of them is set by the thread that flushes, last of all."""


class _Floor:
    """The engine below the tables, open until neither the store nor a view reads it."""

    __slots__ = ("_is_left", "_open_views", "engine")

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self._open_views = 0
        self._is_left = False

    def view_opened(self) -> None:
        self._open_views += 1

    def view_closed(self) -> None:
        self._open_views -= 1
        self._close_if_unused()

    def grow(self) -> None:
        """Lets the engine grow, unless a view reads it."""
        if not self._open_views:
            self.engine.grow()

    def leave(self) -> None:
        """Notes that the store does not need the view any more."""
        self._is_left = True
        self._close_if_unused()

    def _close_if_unused(self) -> None:
        if self._is_left and self._open_views == 0:
            self.engine.close()


class LayeredState(RowAccess):
    """Implements `kvraft.storage.interfaces.StateStore` over an engine."""

    def __init__(self, engine: Engine, *, configuration: Configuration) -> None:
        """`configuration` is that of a new state; one that has applied something knows its own."""
        self._floor = _Floor(engine)
        self._rewrite: Rewrite | None = None
        self._flushed = engine.applied or Applied(
            index=Index(0), term=Term(0), configuration=configuration, digest=0
        )
        self._applied = self._flushed
        self._digest = self._flushed.digest
        self._active = Table()
        self._frozen: tuple[Table, ...] = ()
        self._frozen_bytes = 0
        """Newest first; those of the flush are the last ones."""
        self._flush: _Flush | None = None
        self.lacks_room = False
        self._reader: EngineReader = engine.reader()
        self._cache: dict[bytes, bytes | None] = {}
        """Verified rows and misses of `_reader`. The tables take precedence, so writes leave it valid."""
        self._cache_bytes = self._misses = 0
        self._scans, self._scan_cost = 0, ScanCost()
        self.history = History(engine.history)
        self._is_closed = False

    # --- reads and writes -----------------------------------------------------------------------

    def get(self, key: bytes) -> bytes | None:
        found: bytes | None = self._active.rows.get(key, _ABSENT)
        if found is not _ABSENT:
            return found
        for table in self._frozen:
            found = table.rows.get(key, _ABSENT)
            if found is not _ABSENT:
                return found
        found = self._cache.get(key, _ABSENT)
        if found is not _ABSENT:
            return found
        row = self._reader.get(key)
        if row is None:
            if self._misses < ABSENT_KEYS_MAX and len(key) <= CACHED_ROW_BYTES_MAX:
                self._cache[key] = None
                self._misses += 1
        elif len(row) <= CACHED_ROW_BYTES_MAX and self._cache_bytes < CACHE_BYTES:
            self._cache[key] = row
            self._cache_bytes += len(key) + len(row) + ROW_OVERHEAD_BYTES
        return row

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        self._scans += 1
        layers = (self._active, *self._frozen)
        return tables.scan(layers, self._reader, start, end, reverse=reverse, cost=self._scan_cost)

    def take_scan_work(self) -> int:
        work = _SCAN_WORK * self._scans + self._scan_cost.tombstones // _TOMBSTONES_PER_WORK
        self._scans = self._scan_cost.tombstones = 0
        return work

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        self._digest = after_change(self._digest, key, value, previous)
        self._active.put(key, value, previous)

    def delete(self, key: bytes, previous: bytes) -> None:
        self._digest = after_change(self._digest, key, None, previous)
        self._active.put(key, None, previous)

    def read_history(self, first: int) -> list[tuple[int, Sequence[Change]]]:
        return self.history.read(first, self._reader)

    # --- how far --------------------------------------------------------------------------------

    @property
    def applied(self) -> Applied:
        return self._applied

    def mark_applied(self, index: Index, term: Term, configuration: Configuration | None = None) -> None:
        self._applied = Applied(
            index=index,
            term=term,
            configuration=configuration or self._applied.configuration,
            digest=self._digest,
        )

    @property
    def flushed(self) -> Applied:
        return self._flushed

    @property
    def flushed_index(self) -> Index:
        return self._flushed.index

    @property
    def memory_bytes(self) -> int:
        return self._tables_bytes + self.history.memory_bytes

    @property
    def _tables_bytes(self) -> int:
        return self._active.size_bytes + self._frozen_bytes

    @property
    def usage(self) -> StateUsage:
        return replace(self._floor.engine.usage, unflushed_bytes=self._tables_bytes)

    @property
    def sizes(self) -> StateSizes:
        return self._floor.engine.sizes

    # --- moments and flushes --------------------------------------------------------------------

    def view(self) -> LayeredView:
        """Raises StorageError."""
        self._freeze_active()
        return LayeredView(_Moment(self._frozen, self._floor, self._applied))

    def freeze(self, *, trims_history: bool = False) -> bool:
        """Also true where only the applied index has risen: a restart then begins from it; and while there
        is a rewrite or a count to continue. Raises StorageError if the last flush failed, or is not over."""
        self.flush_done()
        if self._flush is not None:
            raise StorageError(
                f"the flush up to index {self._flush.applied.index} was not written: it failed or is still "
                "running"
            )
        assert self._digest == self._applied.digest, "an entry is only half applied"
        is_flushed = self._applied.index == self._flushed.index and self.sizes.is_complete
        if is_flushed and self._rewrite is None and not (trims_history or self.lacks_room):
            return False
        self._freeze_active()
        self._flush = _Flush(self._frozen, self._applied, self.history.freeze(keeps=not self.lacks_room))
        return True

    def flush(self) -> None:
        flush = self._flush
        assert flush is not None, "nothing was frozen"
        try:
            self._floor.engine.write(tables.merge(flush.tables), flush.applied, flush.history)
        except ExhaustedError:
            if self._rewrite is not None:
                self._rewrite.give_up()
            flush.found_no_room = True
            raise
        if self._rewrite is not None:
            self._rewrite.go_on(self._floor.engine, tables.merge(flush.tables), flush.applied)
        flush.is_written = True

    def flush_now(self) -> None:
        """Flushes rows and history in the caller's thread, for offline use."""
        self.freeze(trims_history=True)
        self.flush()
        self.flush_done()

    def flush_done(self) -> None:
        """Harmless where there is nothing to let go of: a node that stops may hear late of its last
        flush."""
        flush = self._flush
        if flush is None or self._is_closed:
            return
        if flush.found_no_room:
            self.history.flush_done(None)
            self._flush, self.lacks_room = None, True
            self._renew_reader()
            return
        if not flush.is_written:
            return
        self.lacks_room = False
        self._renew_reader()
        # Tables frozen meanwhile are in front of those that were flushed.
        self._freeze(self._frozen[: len(self._frozen) - len(flush.tables)])
        self.history.flush_done(flush.history)
        self._flushed = flush.applied
        self._flush = None

    # --- new files -------------------------------------------------------------------------------

    @property
    def cleaned(self) -> Cleaned:
        cleaned = self._floor.engine.cleaned
        assert cleaned is not None, "begin_cleaned comes first"
        return cleaned

    def begin_cleaned(self, cleaned: Cleaned) -> None:
        engine = self._floor.engine
        if engine.cleaned is None:
            engine.cleaned = cleaned

    @property
    def rewrite(self) -> Rewrite | None:
        return self._rewrite

    def begin_rewrite(self, new_target: Callable[[], RewriteTarget], cleaned: Cleaned) -> None:
        """Every flush from the next one on makes a part of the copy. `new_target` is called by the first one,
        which has everything that is applied now; so the copy never holds what is erased now, which `cleaned`
        says. Never while `flush` runs."""
        assert self._rewrite is None, "one at a time"
        self._rewrite = Rewrite(new_target, cleaned)

    def exchange(self, revision: int, time_ms: int) -> None:
        """The complete copy becomes what lies below the tables; views stay good. The history of what was
        flushed stays behind: it restarts. `revision` is the state's, `time_ms` since the Unix epoch."""
        rewrite = self._rewrite
        assert rewrite is not None, "there is no copy"
        assert rewrite.is_complete, "the copy is not complete"
        assert self._flush is None, "exchanged under a flush"
        duration_ms = max(0, time_ms - rewrite.cleaned.time_ms)
        rewrite.engine.cleaned = replace(rewrite.cleaned, time_ms=time_ms, duration_ms=duration_ms)
        left, self._floor, self._rewrite = self._floor, _Floor(rewrite.engine), None
        self._renew_reader()
        left.leave()
        self.history.begin_anew(revision)

    def abandon_rewrite(self) -> None:
        """Lets go of the copy, if there is one. Never while `flush` runs."""
        if self._rewrite is not None:
            self._rewrite.close()
            self._rewrite = None

    def close(self) -> None:
        """Views that are still open stay good; the last one takes the engine with it."""
        self._is_closed = True
        self.abandon_rewrite()
        self._cache.clear()
        self._reader.close()
        self._floor.leave()

    def verify(self) -> int:
        """Reads everything that is flushed and compares checksums and digest: how many rows there are.

        Raises CorruptionError.
        """
        digest = rows = 0
        for key, value in self._reader.scan(b"", None):
            digest = after_change(digest, key, value, None)
            rows += 1
        if digest != self._flushed.digest:
            raise CorruptionError(
                f"the digest of {rows} rows is {digest:016x}, not {self._flushed.digest:016x} as "
                f"recorded at index {self._flushed.index}: rows were lost, added or replaced"
            )
        return rows

    def _renew_reader(self) -> None:
        self._reader.close()
        self._floor.grow()
        self._reader = self._floor.engine.reader()
        self._cache, self._cache_bytes, self._misses = {}, 0, 0

    def _freeze_active(self) -> None:
        active = self._active
        if not active.size_bytes:
            return
        active.order()
        self._active = Table()
        in_flush = 0 if self._flush is None else len(self._flush.tables)
        if len(self._frozen) > in_flush and len(self._frozen[0].rows) + len(active.rows) <= SMALL_TABLE_ROWS:
            self._freeze((self._frozen[0].overlaid(active), *self._frozen[1:]))
        else:
            self._freeze((active, *self._frozen))

    def _freeze(self, frozen: tuple[Table, ...]) -> None:
        self._frozen, self._frozen_bytes = frozen, sum(table.size_bytes for table in frozen)


class _Moment:
    """The rows of one moment, until the last view of it is closed."""

    __slots__ = ("applied", "floor", "frozen", "lock", "open_views", "reader")

    def __init__(self, frozen: tuple[Table, ...], floor: _Floor, applied: Applied) -> None:
        """Raises StorageError."""
        self.frozen = frozen
        self.reader = floor.engine.reader()
        self.applied = applied
        self.floor = floor
        self.open_views = 0
        self.lock = threading.Lock()
        """A reader's moment must not be taken away under its hands, which would be freed memory."""
        floor.view_opened()


class LayeredView:
    """Implements `kvraft.storage.interfaces.StateView`. May be read in another thread than the store's,
    by one at a time; closed in the store's, even while the other reads."""

    def __init__(self, moment: _Moment) -> None:
        self._moment = moment
        self._is_closed = False
        moment.open_views += 1

    @property
    def applied(self) -> Applied:
        return self._moment.applied

    def get(self, key: bytes) -> bytes | None:
        """Raises ValueError if the view is closed."""
        moment = self._moment
        with moment.lock:
            self._check_open()
            return tables.get(moment.frozen, moment.reader, key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Raises ValueError if the view is closed before its last row was read: an end too early would
        look like a smaller state."""
        moment = self._moment
        rows = tables.scan(moment.frozen, moment.reader, start, end, reverse=reverse)
        while True:
            with moment.lock:
                self._check_open()
                row = next(rows, None)
            if row is None:
                return
            yield row

    def view(self) -> LayeredView:
        self._check_open()
        return LayeredView(self._moment)

    def close(self) -> None:
        moment = self._moment
        with moment.lock:
            if self._is_closed:
                return
            self._is_closed = True
            moment.open_views -= 1
            if moment.open_views:
                return
            moment.reader.close()
        moment.floor.view_closed()

    def _check_open(self) -> None:
        if self._is_closed:
            raise ValueError("the view of the state is closed")
