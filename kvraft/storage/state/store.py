"""The state store: an active memory table, frozen tables, and a durable engine below them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from typing import Any

from kvraft.api.digest import after_change
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, Term
from kvraft.storage.errors import DigestMismatchError, ExhaustedError, StorageError
from kvraft.storage.interfaces import Applied, Change, Cleaned, StateSizes, StateUsage
from kvraft.storage.row_access import RowAccess
from kvraft.storage.shard_digests import ShardDigests
from kvraft.storage.state import tables
from kvraft.storage.state.engine import Engine, EngineReader
from kvraft.storage.state.history import History, HistoryFlush
from kvraft.storage.state.rewrite import Rewrite, RewriteTarget
from kvraft.storage.state.tables import ROW_OVERHEAD_BYTES, Table, Tombstones
from kvraft.storage.state.tolerant_reader import TolerantReader
from kvraft.storage.state.views import LayeredView, SharedEngine

SMALL_TABLE_ROWS = 512
"""Tables that views have frozen are merged up to this size, in about 0.1 ms. Otherwise each view would add a
table that every read must search."""
THAWED_ROWS_MAX = 8_192
"""The most rows that are moved at once into a table that no view needs any more, in a few milliseconds."""
FROZEN_TABLES_MAX = 4
"""Beyond this number, reads are slow enough to justify a flush."""
_CACHE_BYTES = 4 << 20
_CACHED_ROW_BYTES_MAX = 256
"""Limits of the cache of small rows read from the engine, such as the user row that every send needs."""
_ABSENT_KEYS_MAX = 20_000
"""Misses that are cached. Each message looks for blocks and revocations, which most users do not have."""
_SCAN_WORK, _TOMBSTONES_PER_WORK = 3, 3
NEIGHBOR_BYTES, NEIGHBOR_BYTES_MAX = 8 << 10, 1 << 20
"""Once commands have read the maximum from large rows to verify their misses, they read only the first amount
for each miss on average, until the next flush."""
_USER_DATA = 0x03
"""The first key space after those of the key-value pairs and leases."""
_ABSENT: Any = object()
_UNVERIFIED: Any = object()
"""A cached miss of a command. A read repeats the search, with verification."""


class _Flush:
    """The input and the outcome of one flush, shared with the flushing thread."""

    __slots__ = ("applied", "history", "is_written", "ran_out_of_space", "tables")

    def __init__(self, frozen: tuple[Table, ...], applied: Applied, history: HistoryFlush | None) -> None:
        self.tables = frozen
        self.applied = applied
        self.history = history
        self.is_written = self.ran_out_of_space = False
        """The flushing thread sets one of them as its last step, because `flush_done` may then proceed."""


class LayeredState(RowAccess):
    """Implements `kvraft.storage.interfaces.StateStore` over an engine.

    Invariants:

    - A row's value is in the first layer that has its key: `_active`, `_frozen` (newest first), `_reader`.
    - `_reader` is at `_flushed`, even while a flush commits. The tables hold all changes since then.
    - The tables of `_flush` are the last ones in `_frozen`. No table changes while a flush or a view uses it,
      so other threads read it without a lock.
    - `_digest` covers the current rows. Between entries, it equals `_applied.digest`.
    """

    def __init__(self, engine: Engine, *, configuration: Configuration) -> None:
        """`configuration` is used only if the engine is new."""
        self._shared = SharedEngine(engine)
        self._rewrite: Rewrite | None = None
        self._flushed = engine.applied or Applied(
            index=Index(0), term=Term(0), configuration=configuration, digest=0
        )
        self._applied = self._flushed
        self._digest = self._flushed.digest
        self.shard_digests: ShardDigests | None = None
        self._active = Table()
        self._frozen: tuple[Table, ...] = ()
        self._frozen_bytes = 0
        self._flush: _Flush | None = None
        self.lacks_space = False
        self._reader: EngineReader = engine.reader()
        self._cache: dict[bytes, bytes | None] = {}
        """Rows and misses of `_reader`. The tables take precedence, so writes leave it valid."""
        self._cache_bytes = self._misses = self._neighbor_bytes = 0
        self._can_be_outvoted = _can_outvote_one(self._applied.configuration)
        self._scans, self._tombstones = 0, Tombstones()
        self.history = History(engine.history)
        self._is_closed = self.is_applying = False

    # --- reads and writes -----------------------------------------------------------------------

    def get(self, key: bytes) -> bytes | None:
        # The other voters' digests show if a command has missed a row.
        return self._find(key, self.is_applying and self._can_be_outvoted)

    def get_verified(self, key: bytes) -> bytes | None:
        """See `row_access.verified_row`."""
        return self._find(key, False)

    def _find(self, key: bytes, may_trust_miss: bool) -> bytes | None:
        found: bytes | None = self._active.rows.get(key, _ABSENT)
        if found is not _ABSENT:
            return found
        for table in self._frozen:
            found = table.rows.get(key, _ABSENT)
            if found is not _ABSENT:
                return found
        found = self._cache.get(key, _ABSENT)
        if found is _UNVERIFIED:
            if may_trust_miss:
                return None
        elif found is not _ABSENT:
            return found
        row = self._reader.get(key)
        if row is None:
            is_verified = self._verify_miss(key, may_trust_miss)
            if self._misses < _ABSENT_KEYS_MAX and len(key) <= _CACHED_ROW_BYTES_MAX:
                self._cache[key] = None if is_verified else _UNVERIFIED
                self._misses += 1
        elif len(row) <= _CACHED_ROW_BYTES_MAX and self._cache_bytes < _CACHE_BYTES:
            self._cache[key] = row
            self._cache_bytes += len(key) + len(row) + ROW_OVERHEAD_BYTES
        return row

    def _verify_miss(self, key: bytes, may_trust_miss: bool) -> bool:
        """Verifies a miss of the engine, unless that is both optional and expensive. Returns whether it
        has."""
        if not may_trust_miss:
            self._reader.verify_miss(key)
        elif key[0] >= _USER_DATA:  # it would add 7% to the cost of each message
            return False
        elif self._neighbor_bytes > NEIGHBOR_BYTES_MAX:
            self._neighbor_bytes -= NEIGHBOR_BYTES
            return False
        else:
            self._neighbor_bytes += self._reader.verify_miss(key)
        return True

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        self._scans += 1
        layers = (self._active, *self._frozen)
        return tables.scan(layers, self._reader, start, end, reverse=reverse, tombstones=self._tombstones)

    def scan_with_tombstones(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes | None]]:
        layers = (self._active, *self._frozen)
        return tables.scan(
            layers, self._reader, start, end, reverse=reverse, tombstones=self._tombstones, yields_all=True
        )

    def take_scan_work(self) -> int:
        work = _SCAN_WORK * self._scans + self._tombstones.skipped // _TOMBSTONES_PER_WORK
        self._scans = self._tombstones.skipped = 0
        return work

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        self._digest = after_change(self._digest, key, value, previous)
        self._active.put(key, value, previous)
        if previous is None:
            self._tombstones.note_row(key)
        if self.shard_digests is not None:
            self.shard_digests.replace(key, value, previous)

    def delete(self, key: bytes, previous: bytes) -> None:
        self._digest = after_change(self._digest, key, None, previous)
        self._active.put(key, None, previous)
        if self.shard_digests is not None:
            self.shard_digests.replace(key, None, previous)

    def read_history(self, first: int, skip: int | None = None) -> list[tuple[int, Sequence[Change]]]:
        return self.history.read(first, self._reader, skip)

    # --- progress -------------------------------------------------------------------------------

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
        if configuration is not None:
            self._can_be_outvoted = _can_outvote_one(configuration)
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

    # --- views and flushes ----------------------------------------------------------------------

    def view(self, *, may_abort: bool = True) -> LayeredView:
        """See `StateStore.view`. It freezes the active table instead of copying it."""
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
        """See `StateStore.freeze`. Even without changed rows, a flush is needed to store a higher applied
        index, or to continue a rewrite or a count. Raises StorageError if the last flush is still running, or
        failed fatally."""
        self.flush_done()
        if self._flush is not None:
            raise StorageError(
                f"the flush up to index {self._flush.applied.index} was not written: it failed or is still "
                "running"
            )
        assert self._digest == self._applied.digest, "an entry is only half applied"
        is_flushed = self._applied.index == self._flushed.index and self.sizes.is_complete
        if is_flushed and self._rewrite is None and not (trims_history or self.lacks_space):
            return False
        self._freeze_active()
        self._flush = _Flush(self._frozen, self._applied, self.history.freeze(keeps=not self.lacks_space))
        return True

    def flush(self) -> None:
        flush = self._flush
        assert flush is not None, "nothing was frozen"
        try:
            self._shared.engine.write(tables.merge(flush.tables), flush.applied, flush.history)
        except ExhaustedError:
            # The state needs the space more than its copy does.
            if self._rewrite is not None:
                self._rewrite.fail()
            flush.ran_out_of_space = True
            raise
        # After the commit, because the snapshots and the rewrite open transactions that must include it.
        self._shared.advance(flush.tables)
        if self._rewrite is not None:
            try:
                self._rewrite.advance(self._shared.engine, tables.merge(flush.tables), flush.applied)
            except DigestMismatchError:
                # The flush itself has succeeded, and the node may keep using this state.
                self._rewrite.fail()
                flush.is_written = True
                raise
        flush.is_written = True

    def flush_now(self) -> None:
        """Flushes rows and history in the caller's thread, for offline use."""
        self.freeze(trims_history=True)
        self.flush()
        self.flush_done()

    def flush_done(self) -> None:
        """See `StateStore.flush_done`. It does nothing without a finished flush, or after `close`, because
        the completion may arrive during shutdown."""
        flush = self._flush
        if flush is None or self._is_closed:
            return
        if flush.ran_out_of_space:
            # The tables stay for the next flush. Renewing the reader lets a full memory map grow.
            self._flush, self.lacks_space = None, True
            self._renew_reader()
            return
        if not flush.is_written:
            return
        self.lacks_space = False
        self._renew_reader()
        # Only the renewed reader has the flushed rows. Tables that were frozen during the flush stay.
        self._set_frozen(self._frozen[: len(self._frozen) - len(flush.tables)])
        self.history.flush_done(flush.history)
        self._tombstones.forget_runs()
        self._flushed = flush.applied
        self._flush = None

    # --- rewrites -------------------------------------------------------------------------------

    @property
    def cleaned(self) -> Cleaned:
        cleaned = self._shared.engine.cleaned
        assert cleaned is not None, "init_cleaned has not been called"
        return cleaned

    def init_cleaned(self, cleaned: Cleaned) -> None:
        engine = self._shared.engine
        if engine.cleaned is None:
            engine.cleaned = cleaned

    @property
    def rewrite(self) -> Rewrite | None:
        return self._rewrite

    def begin_rewrite(self, new_target: Callable[[], RewriteTarget], cleaned: Cleaned) -> None:
        """Starts a rewrite with the next flush. That flush commits all deletions so far before it copies a
        row, so the copy satisfies `cleaned`. No flush may be in progress, because it could lack some of
        them."""
        assert self._rewrite is None, "a rewrite is already running"
        self._rewrite = Rewrite(new_target, cleaned)

    def exchange(self, revision: int, time_ms: int) -> None:
        """Switches to the completed rewrite, once the log has recorded it. Open views keep the old engine,
        and the flushed watch history is dropped. `revision` is the state's current one, and `time_ms` is Unix
        time."""
        rewrite = self._rewrite
        assert rewrite is not None, "there is no copy"
        assert rewrite.is_complete, "the copy is not complete"
        assert self._flush is None, "a flush is in progress"
        duration_ms = max(0, time_ms - rewrite.cleaned.time_ms)
        rewrite.engine.cleaned = replace(rewrite.cleaned, time_ms=time_ms, duration_ms=duration_ms)
        replaced, self._shared, self._rewrite = self._shared, SharedEngine(rewrite.engine), None
        self._renew_reader()
        replaced.release()
        self.history.restart(revision)

    def abandon_rewrite(self) -> None:
        """Closes the copy, if there is one. The caller deletes its files. No flush may be running."""
        if self._rewrite is not None:
            self._rewrite.close()
            self._rewrite = None

    def close(self) -> None:
        """Closes the store without a flush. The engine stays open until the last view is closed."""
        self._is_closed = True
        self.abandon_rewrite()
        self._cache.clear()
        self._reader.close()
        self._shared.release()

    def verify(self) -> int:
        """Verifies the whole state between two entries, and returns its number of rows. Raises
        DamagedStateError."""
        with closing(self.view()) as view:
            return sum(1 for _ in view.consume())

    def tolerate_damage(self, on_damage: Callable[[str], None], vital_key: bytes) -> None:
        """Reads through a `TolerantReader` until `stop_tolerating_damage`. Nothing may be applied."""
        self._reader = TolerantReader(self._reader, on_damage, vital_key)

    def stop_tolerating_damage(self) -> None:
        self._renew_reader()

    def _renew_reader(self) -> None:
        """Moves the read transaction to the last commit, which lets LMDB reuse older pages, and clears its
        cache. The map grows in between, because that requires that no transaction is open."""
        self._reader.close()
        self._shared.grow()
        self._reader = self._shared.engine.reader()
        self._cache = {}
        self._cache_bytes = self._misses = self._neighbor_bytes = 0

    def _freeze_active(self) -> None:
        """Makes the active table immutable, for a view or a flush. A small one is merged with the previous
        table into a new one, because a view may be reading the original."""
        active = self._active
        if not active.size_bytes:
            return
        active.order()
        self._active = Table()
        in_flush = 0 if self._flush is None else len(self._flush.tables)
        if len(self._frozen) > in_flush and len(self._frozen[0].rows) + len(active.rows) <= SMALL_TABLE_ROWS:
            self._set_frozen((self._frozen[0].overlaid(active), *self._frozen[1:]))
        else:
            self._set_frozen((active, *self._frozen))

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
            self._set_frozen(self._frozen[1:])

    def _set_frozen(self, frozen: tuple[Table, ...]) -> None:
        self._frozen, self._frozen_bytes = frozen, sum(table.size_bytes for table in frozen)


def _can_outvote_one(configuration: Configuration) -> bool:
    """Returns whether the voters are a majority without one of them, and so can fence it."""
    return len(configuration.voters) > configuration.quorum
