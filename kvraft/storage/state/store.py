"""The state: an active table in memory, frozen ones on their way to disk, and an engine below."""

from __future__ import annotations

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
from kvraft.storage.state.views import LayeredView, SharedEngine

SMALL_TABLE_ROWS = 512
"""Tables frozen by views are joined up to this size, in about 0.1 ms: else each of many views between
two flushes would leave a table that every read must look into."""
THAWED_ROWS_MAX = 8_192
"""The most rows that are moved at once into a table that no view needs any more, in a few milliseconds."""
FROZEN_TABLES_MAX = 4
"""Beyond this number, reads are slow enough to justify a flush."""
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


class LayeredState(RowAccess):
    """Implements `kvraft.storage.interfaces.StateStore` over an engine."""

    def __init__(self, engine: Engine, *, configuration: Configuration) -> None:
        """`configuration` is that of a new state; one that has applied something knows its own."""
        self._shared = SharedEngine(engine)
        self._rewrite: Rewrite | None = None
        self._flushed = engine.applied or Applied(
            index=Index(0), term=Term(0), configuration=configuration, digest=0
        )
        self._applied = self._flushed
        self._digest = self._flushed.digest
        self._active = Table()
        self._frozen: tuple[Table, ...] = ()
        self._frozen_bytes = 0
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
        if self._frozen:
            self._thaw()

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
        return replace(self._shared.engine.usage, unflushed_bytes=self._tables_bytes)

    @property
    def sizes(self) -> StateSizes:
        return self._shared.engine.sizes

    # --- moments and flushes --------------------------------------------------------------------

    def view(self, *, may_abort: bool = True) -> LayeredView:
        """Raises StorageError."""
        self._freeze_active()
        return self._shared.open_view(self._frozen, self._applied, may_abort=may_abort)

    @property
    def read_snapshots(self) -> SharedEngine:
        return self._shared

    @property
    def needs_flush(self) -> bool:
        return (
            self._rewrite is not None or len(self._frozen) > FROZEN_TABLES_MAX or not self.sizes.is_complete
        )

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
            self._shared.engine.write(tables.merge(flush.tables), flush.applied, flush.history)
        except ExhaustedError:
            if self._rewrite is not None:
                self._rewrite.give_up()
            flush.found_no_room = True
            raise
        self._shared.advance(flush.tables)
        if self._rewrite is not None:
            self._rewrite.go_on(self._shared.engine, tables.merge(flush.tables), flush.applied)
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
        cleaned = self._shared.engine.cleaned
        assert cleaned is not None, "begin_cleaned comes first"
        return cleaned

    def begin_cleaned(self, cleaned: Cleaned) -> None:
        engine = self._shared.engine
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
        left, self._shared, self._rewrite = self._shared, SharedEngine(rewrite.engine), None
        self._renew_reader()
        left.release()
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
        self._shared.release()

    def verify(self) -> int:
        """Reads everything that is flushed and compares checksums and digest: how many rows there are.

        Raises CorruptionError.
        """
        digest = rows = 0
        for key, value in self._reader.stream(b"", None):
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
        self._shared.grow()
        self._reader = self._shared.engine.reader()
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

    def _thaw(self) -> None:
        """Makes the newest frozen tables active again once their views are closed. Otherwise each view would
        slow down all reads until the next flush. It runs between entries, when no scan is in progress."""
        in_flush = 0 if self._flush is None else len(self._flush.tables)
        while len(self._frozen) > in_flush and len(self._active.rows) <= THAWED_ROWS_MAX:
            newest = self._frozen[0]
            if newest.snapshots:
                return
            newest.absorb(self._active)
            self._active = newest
            self._freeze(self._frozen[1:])

    def _freeze(self, frozen: tuple[Table, ...]) -> None:
        self._frozen, self._frozen_bytes = frozen, sum(table.size_bytes for table in frozen)
