"""Applies the unflushed part of a format 2 log with the frozen state machine."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from itertools import chain
from pathlib import Path

from kvraft.api.digest import MASK, row_hash
from kvraft.migrations.format2.files import LOG_DECODERS, StateFiles
from kvraft.migrations.format2.machine.machine import Machine
from kvraft.migrations.format2.overlay import Overlay
from kvraft.migrations.progress import Progress
from kvraft.migrations.source import WHOLE_HISTORY, Replayed
from kvraft.raft.types import Entry, EntryKind, Index
from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.errors import CorruptionError
from kvraft.storage.interfaces import HistoryExtent
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import FIRST_GENERATION, open_state
from kvraft.storage.state.history import History, Revision

FLUSH_BYTES = 32 << 20
_READ_BYTES = 1 << 20
_FIXED_BYTES = 16 << 20


class Format2Source:
    """Implements `kvraft.migrations.source.Source`."""

    def __init__(self, directory: DataDirectory) -> None:
        """Raises CorruptionError, StorageError, OSError."""
        with ExitStack() as stack:
            self.log = stack.enter_context(
                closing(SegmentedLog.examine(directory.log_directory, LOG_DECODERS))
            )
            recovered = self.log.recovered
            installed = recovered.installed_snapshot
            path = directory.state_directory / f"{installed.generation if installed else 1:08}"
            # The release created the first generation after the log, and rebuilt it if it was missing.
            self._files = StateFiles(path, stack) if installed or path.exists() else None
            self._flushed = self._files.index if self._files else Index(0)
            if not recovered.base_index <= self._flushed <= recovered.last_index:
                raise CorruptionError(
                    f"{path} is at index {self._flushed}, but the log holds entries "
                    f"{recovered.base_index + 1} to {recovered.last_index}"
                )
            self._stack = stack.pop_all()

    def close(self) -> None:
        self._stack.close()

    def required_bytes(self) -> int:
        """Rows are stored twice, in the sort file and the new state, and grow slightly. Replayed entries are
        also stored in the overlay and in two histories."""
        files = self._files
        flushed = 5 * files.rows_bytes // 2 + files.history_bytes if files else 0
        return _FIXED_BYTES + flushed + 8 * sum(entry.size_bytes for entry in self._entries())

    @contextmanager
    def replay(self, scratch: Path, progress: Progress) -> Iterator[Replayed]:
        files = self._files
        if files:
            _check_digest(files, progress)
        with closing(open_state(scratch, FIRST_GENERATION)) as layer:
            state = Overlay(files.reader if files else None, layer)
            machine = Machine(state)
            layer.history.begin(machine.revision, WHOLE_HISTORY)
            oldest = machine.revision + 1
            count = self.log.recovered.last_index - self._flushed
            for entry in progress.track("replay log", self._entries(), count, every=1):
                if entry.kind is EntryKind.COMMAND:
                    machine.apply(entry.data, entry.term)
                    layer.history.record(machine.changes, machine.clock_ms)
                layer.mark_applied(entry.index, entry.term)
                if layer.memory_bytes >= FLUSH_BYTES:
                    layer.flush_now()
            layer.flush_now()
            history = _revisions(layer.read_history, oldest)
            if files and files.oldest_revision is not None:
                oldest = files.oldest_revision
                flushed = History(HistoryExtent(oldest_revision=oldest, revisions=0, size_bytes=0))
                history = chain(_revisions(partial(flushed.read, reader=files.reader), oldest), history)
            row_count = layer.verify() + (files.row_count if files else 0)
            yield Replayed(state=state, row_count=row_count, oldest_revision=oldest, history=history)
        shutil.rmtree(scratch)

    def _entries(self) -> Iterator[Entry]:
        index, last = self._flushed, self.log.recovered.last_index
        while index < last:
            entries = self.log.entries(Index(index + 1), last, _READ_BYTES)
            yield from entries
            index = entries[-1].index


def _check_digest(files: StateFiles, progress: Progress) -> None:
    rows = progress.track("check old state", files.reader.scan(b"", None), files.row_count)
    if sum(row_hash(key, value) for key, value in rows) & MASK != files.digest:
        raise CorruptionError(f"{files.file}: the rows do not match the recorded digest")


def _revisions(read: Callable[[int], list[Revision]], first: int) -> Iterator[Revision]:
    while revisions := read(first):
        yield from revisions
        first = revisions[-1][0] + 1
