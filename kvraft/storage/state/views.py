"""Read snapshots that can stay open for hours without a long transaction.

LMDB reuses no page that was freed after its oldest open transaction began. Under a long one, every flushed
page would extend the file, by about 150 kB for each chat message.

A snapshot therefore *advances* after each flush: it saves the old values of the flushed rows in its undo
file, and continues in a new transaction. Reads consult its frozen tables, the undo file and the transaction,
in this order. The invariant is that a row which is in neither of the first two has not changed since the
snapshot was opened.

A snapshot that fails to advance, as on a full disk, is *pinned*: it keeps its transaction and stays correct.
The node aborts snapshots before they take the space that writes need (`kvraft.node.disk.jobs`).
"""

from __future__ import annotations

import copy
import threading
import time
from bisect import bisect_left
from collections.abc import Iterator
from itertools import islice

from kvraft.api.digest import MASK, after_change
from kvraft.storage.errors import DigestMismatchError, StorageError
from kvraft.storage.interfaces import Applied
from kvraft.storage.state import tables
from kvraft.storage.state.engine import WRITE_CHUNK_ROWS, WRITE_PAUSE_S, Engine, Row, Undo
from kvraft.storage.state.tables import Table

ADVANCING_MAX = 16
"""Each snapshot that advances lengthens the flush. Beyond this number, the newest are pinned."""
_SAVE_BYTES_MAX = 1 << 20
_COUNTED_BYTES_MAX, _CHANGE_BYTES = 256 << 10, 1 << 10
"""How many bytes of changed rows one part of a count examines, and the least that such a row is charged."""


def check_digest(digest: int, applied: Applied) -> None:
    """Raises DigestMismatchError unless the digest of a whole scan equals the one that the writes have
    maintained. That detects missing and stale rows, which their own checksums cannot."""
    if offset := (digest - applied.digest) & MASK:
        raise DigestMismatchError(applied.index, offset)


class SharedEngine:
    """An engine and its read snapshots. Implements `kvraft.storage.interfaces.ReadSnapshots`.

    The engine stays open until the store has released it and the last snapshot is closed."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self._snapshots: list[_Snapshot] = []
        """Oldest first. Only the owner's thread changes the list."""
        self.is_released = False

    def __len__(self) -> int:
        return len(self._snapshots)

    def open_view(self, frozen: tuple[Table, ...], applied: Applied, *, may_abort: bool) -> LayeredView:
        """Opens a read snapshot of these tables over the last commit. Raises StorageError."""
        snapshot = _Snapshot(self, frozen, applied)
        view = LayeredView(snapshot, may_abort=may_abort)  # first, or `advance` could take it for closed
        self._snapshots.append(snapshot)
        for table in frozen:
            table.snapshots += 1
        return view

    def advance(self, flushed: tuple[Table, ...]) -> None:
        """Runs in the flushing thread after each write. A snapshot that is opened meanwhile need not take
        part, because `flushed` is among its own tables."""
        advanced = 0
        for snapshot in self._snapshots.copy():
            if not snapshot.is_pinned and advanced < ADVANCING_MAX and snapshot.advance(flushed):
                advanced += 1
            else:
                snapshot.is_pinned = True

    @property
    def extra_bytes(self) -> int:
        if not self._snapshots:
            return 0
        undo_bytes = sum(snapshot.undo.size_bytes for snapshot in self._snapshots if snapshot.undo)
        if self.is_released:
            return undo_bytes + self.engine.usage.file_bytes
        is_pinned = any(snapshot.is_pinned for snapshot in self._snapshots)
        return undo_bytes + (self.engine.usage.reusable_bytes if is_pinned else 0)

    def abort(self, error: Exception) -> bool:
        views = [view for snapshot in self._snapshots if snapshot.takes_space for view in snapshot.views]
        views = [view for view in views if view.may_abort]
        for view in views:
            view.abort(error)
        return bool(views)

    def grow(self) -> None:
        """Lets the engine grow, unless a snapshot has a transaction."""
        if not self._snapshots:
            self.engine.grow()

    def release(self) -> None:
        """Ends the store's use of the engine."""
        self.is_released = True
        self._close_if_unused()

    def remove(self, snapshot: _Snapshot) -> None:
        """Unregisters a closed snapshot, so that the store may modify its tables again."""
        self._snapshots.remove(snapshot)
        for table in snapshot.frozen:
            table.snapshots -= 1
        self._close_if_unused()

    def _close_if_unused(self) -> None:
        if self.is_released and not self._snapshots:
            self.engine.close()


class _Snapshot:
    """The rows at one time, until their last view is closed."""

    def __init__(self, shared: SharedEngine, frozen: tuple[Table, ...], applied: Applied) -> None:
        self.shared, self.frozen, self.applied = shared, frozen, applied
        self.reader = shared.engine.reader()
        self.undo: Undo | None = None
        self.is_pinned = False
        self.views: list[LayeredView] = []
        self.lock = threading.Lock()
        """Guards `reader`, `undo` and `views`. Ending a transaction during a read would free its memory."""

    @property
    def takes_space(self) -> bool:
        """Whether it keeps a replaced generation, pinned pages or an undo file."""
        return self.shared.is_released or self.is_pinned or self.undo is not None

    def get(self, key: bytes) -> bytes | None:
        for table in self.frozen:
            if key in table.rows:
                return table.rows[key]
        saved = None if self.undo is None else self.undo.find(key)
        if saved is not None:
            return saved[1]
        row = self.reader.get(key)
        if row is None:
            self.reader.verify_miss(key)
        return row

    def rows(self, start: bytes, end: bytes | None, *, reverse: bool, walks: bool) -> Iterator[Row]:
        """Returns rows and tombstones. The iterator is valid until `reader` is replaced."""
        layers = self._upper_layers(start, end, reverse)
        forward = self.reader.walk if walks else self.reader.stream
        layers.append(self.reader.scan(start, end, reverse=True) if reverse else forward(start, end))
        return tables.merge_layers(layers, reverse=reverse)

    def count(self, stored: list[bytes], start: bytes, end: bytes) -> tuple[int, bytes]:
        """Counts the rows from `start`, given the keys that `reader` has in this range. Returns their number,
        and the key before which it has stopped."""
        added = size_bytes = 0
        for key, value in tables.merge_layers(self._upper_layers(start, end, False), reverse=False):
            if size_bytes >= _COUNTED_BYTES_MAX:
                return bisect_left(stored, key) + added, key
            at = bisect_left(stored, key)
            is_stored = at < len(stored) and stored[at] == key
            added += (value is not None) - is_stored
            # The lookup detects a damaged key, which could differ from this one or equal it.
            size_bytes += len(self.reader.get(key) or b"") if is_stored else self.reader.verify_miss(key)
            size_bytes += _CHANGE_BYTES + len(value or b"")
        return len(stored) + added, end

    def _upper_layers(self, start: bytes, end: bytes | None, reverse: bool) -> list[Iterator[Row]]:
        """Returns the rows and tombstones that hide those of `reader`, newest first."""
        layers = [rows for table in self.frozen if (rows := table.scan(start, end, reverse)) is not None]
        if self.undo is not None:
            layers.append(self.undo.scan(start, end, reverse=reverse))
        return layers

    def advance(self, flushed: tuple[Table, ...]) -> bool:
        """Saves the old rows, and only then replaces the transaction. Returns False if that has failed, or if
        the snapshot was closed."""
        changes = tables.merge(table for table in flushed if table not in self.frozen)
        try:
            while True:
                with self.lock:
                    if not self.views:
                        return False
                    if not self._save_some(changes):
                        previous, self.reader = self.reader, self.shared.engine.reader()
                        previous.close()
                        return True
                time.sleep(WRITE_PAUSE_S)
        except StorageError:
            return False  # what was saved equals the rows of the old transaction, so it is harmless

    def _save_some(self, changes: Iterator[Row]) -> bool:
        """Saves the old values of one chunk of changes, which bounds how long readers wait for the lock. Keys
        that all views have consumed are skipped. Returns whether changes may be left."""
        needed_from = min(view.needed_from for view in self.views)
        old_rows, count, size_bytes = list[Row](), 0, 0
        for key, _ in islice(changes, WRITE_CHUNK_ROWS):
            count += 1
            if key >= needed_from:
                old_rows.append((key, value := self.reader.get(key)))
                if (size_bytes := size_bytes + len(value or b"")) >= _SAVE_BYTES_MAX:
                    break
        if old_rows:
            self.undo = self.undo or self.shared.engine.new_undo()
            self.undo.add(old_rows, needed_from)
        return count == WRITE_CHUNK_ROWS or size_bytes >= _SAVE_BYTES_MAX


class LayeredView:
    """Implements `kvraft.storage.interfaces.StateView`. Any thread may read it. Only the store's thread
    closes it, also during a read. Reads then raise ValueError, because an early end would look like a smaller
    state."""

    def __init__(self, snapshot: _Snapshot, *, may_abort: bool = True) -> None:
        self._snapshot = snapshot
        self.may_abort, self.verifies_pages = may_abort, False
        self.needed_from = b""
        """`consume` has passed the keys before this one."""
        self._error: Exception | None = None
        with snapshot.lock:
            snapshot.views.append(self)

    @property
    def applied(self) -> Applied:
        return self._snapshot.applied

    def get(self, key: bytes) -> bytes | None:
        with self._snapshot.lock:
            self._check_readable(key)
            return self._snapshot.get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        rows = self.scan_with_tombstones(start, end, reverse=reverse)
        return ((key, value) for key, value in rows if value is not None)

    def scan_with_tombstones(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[Row]:
        snapshot, reader, row = self._snapshot, None, None
        rows: Iterator[Row] = iter(())
        while True:
            with snapshot.lock:
                # A flush may have replaced the transaction. The scan then resumes after its last key.
                if reader is not snapshot.reader or self._error is not None:
                    if row is not None:
                        start, end = (start, row[0]) if reverse else (row[0] + b"\0", end)
                    self._check_readable(start)
                    if end is not None and start >= end:
                        return
                    reader, rows = (
                        snapshot.reader,
                        snapshot.rows(start, end, reverse=reverse, walks=self.verifies_pages),
                    )
                row = next(rows, None)
            if row is None:
                return
            yield row

    def count(self, start: bytes, end: bytes) -> Iterator[int]:
        snapshot, reader, stored = self._snapshot, None, list[bytes]()
        batches: Iterator[list[bytes]] = iter(())
        has_ended = start >= end
        while not has_ended:
            with snapshot.lock:
                self._check_readable(start)
                if reader is not snapshot.reader:
                    reader, batches, stored = snapshot.reader, snapshot.reader.keys(start, end), []
                stored = stored or next(batches, [])
                count, start = snapshot.count(stored, start, stored[-1] + b"\0" if stored else end)
            has_ended = start == end and not stored  # the reader verifies the bounds after its last batch
            del stored[: bisect_left(stored, start)]
            yield count

    def consume(self, *, accepts_mismatch: bool = False) -> Iterator[tuple[bytes, bytes]]:
        self.verifies_pages, digest = True, 0
        for row in self.scan(b"", None):
            self.needed_from = row[0]
            digest = after_change(digest, row[0], row[1], None)
            yield row
        if not accepts_mismatch:
            check_digest(digest, self.applied)

    def view(self) -> LayeredView:
        self._check_readable(b"")
        return LayeredView(self._snapshot)

    def close(self) -> None:
        self.abort(ValueError("the view of the state is closed"))

    def abort(self, error: Exception) -> None:
        """Closes the view. Later reads raise `error`."""
        snapshot = self._snapshot
        with snapshot.lock:
            if self._error is not None:
                return
            self._error = error
            snapshot.views.remove(self)
            if snapshot.views:
                return
            snapshot.reader.close()
            if snapshot.undo is not None:
                snapshot.undo.close()
        snapshot.shared.remove(snapshot)

    def _check_readable(self, key: bytes) -> None:
        """Raises if the view is closed, or if `consume` has passed the key, whose old value may be lost."""
        if self._error is not None:
            raise copy.copy(self._error)
        if key < self.needed_from:
            raise ValueError("these rows of the view are consumed")
