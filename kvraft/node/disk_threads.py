"""The replica's disk I/O: `LogWriter` writes the log, and a thread flushes the state and deletes files.

They are separate so that a flush, which may take seconds, never delays the fsync that clients wait for. On a
full disk, a log write is retried until it succeeds (`kvraft.node.disk.worker`), and `log_is_stalled` is set.
A flush is given up instead, because the next one includes the deletions since then and may need less space.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path

import structlog

from kvraft.metrics.histogram import STEP_SECONDS, Histogram
from kvraft.node.disk.log_writer import LogWriter
from kvraft.node.disk.worker import Worker
from kvraft.node.node import Node
from kvraft.node.replica.replica import Replica
from kvraft.raft.types import Index
from kvraft.storage.errors import DamagedStateError, ExhaustedError
from kvraft.storage.interfaces import Cleaned, InstalledSnapshot, LogWrite, StateStore
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import (
    FIRST_GENERATION,
    LayeredState,
    create_rewrite_target,
    discard_state,
    discard_superseded,
    open_received,
)
from kvraft.storage.state.generations import generation_path

_log = structlog.get_logger(__name__)

IDLE_S = 3.0
"""After this long without a log write, the disk is tested with a write of metadata."""


class ThreadedDisk:
    """Implements `kvraft.node.ports.Disk`."""

    def __init__(
        self,
        *,
        log: SegmentedLog,
        state: LayeredState,
        state_directory: Path,
        loop: asyncio.AbstractEventLoop,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._log = log
        self._state = state
        installed = log.recovered.installed_snapshot
        self._generation = FIRST_GENERATION if installed is None else installed.generation
        """The number of the current state's directory."""
        self._state_directory = state_directory
        self._tidying = 0
        """The number of unfinished deletions."""
        self.flush_seconds = Histogram(STEP_SECONDS)
        self._log_writer = LogWriter(log, loop, on_failure)
        self.log_seconds = self._log_writer.seconds
        self._state_writer = Worker("kvraft-state", loop, on_failure)
        self._node: Node | None = None
        self._is_steady_write = False
        """Whether the log write in flight has only entries."""

    def start(self, node: Node) -> None:
        """`node` is notified of completed jobs."""
        self._node = node

    def write_log(self, write: LogWrite) -> None:
        self._is_steady_write = write.hard_state is None and write.installed_snapshot is None
        self._log_writer.append(write, self._on_written)

    def _on_written(self) -> None:
        node = self._node
        assert node is not None, "a disk finished before the node was listening"
        is_steady = self._is_steady_write  # `log_written` may begin the next write
        self._note_latency(node.replica)
        node.replica.log_written()
        if is_steady:
            node.schedule()
        else:
            node.wake()

    def _note_latency(self, replica: Replica) -> None:
        replica.health.latency.note_write(int(1000 * self._log_writer.last_s), replica.now_ms)

    @property
    def write_s(self) -> float:
        """See `LogWriter.latency_s`."""
        return self._log_writer.latency_s

    def test_if_idle(self, replica: Replica) -> None:
        """Writes to an idle disk, so that a stall is known before the quorum depends on this node."""
        health = replica.health
        is_busy = health.test_write is not None or replica.awaited_write is not None
        if is_busy or time.perf_counter() - self._log_writer.ended_s < IDLE_S:
            return

        def done() -> None:
            health.test_write = None
            self._note_latency(replica)

        health.test_write = object()
        self._log_writer.test(self._test, done)

    def _test(self) -> None:
        # Only the duration matters. The log's own writes report errors.
        with contextlib.suppress(OSError):
            directory = os.open(self._state_directory, os.O_RDONLY)
            try:
                os.utime(directory)
                os.fsync(directory)
            finally:
                os.close(directory)

    def flush_state(self, state: StateStore) -> None:
        on_flushed = self._callback(lambda replica: replica.maintenance.state_flushed())

        def on_done(damage: DamagedStateError | None) -> None:
            if damage is not None and self._node is not None:
                self._node.replica.fence.report(damage)
            on_flushed()

        self._state_writer.run(lambda: self._flush(state), on_done)

    def _flush(self, state: StateStore) -> DamagedStateError | None:
        """Runs in the state's thread. A full disk is not fatal: the rows stay in memory for the next
        flush."""
        try:
            self.flush_seconds.time(state.flush)
        except DamagedStateError as error:
            return error
        except ExhaustedError as error:
            if not state.lacks_space:  # otherwise it is already logged
                _log.warning("not enough disk space for a flush; retrying", error=str(error))
        return None

    @property
    def state_path(self) -> Path:
        """The directory of the current state."""
        return generation_path(self._state_directory, self._generation)

    def compact_log(self, base_index: Index) -> None:
        self._log_writer.tidy_up(
            lambda: self._log.compact(base_index),
            self._callback(lambda replica: replica.maintenance.log_compacted()),
        )

    @property
    def log_is_stalled(self) -> bool:
        return self._log_writer.is_stalled

    def rewrite_state(self, cleaned: Cleaned) -> None:
        self._state.begin_rewrite(lambda: create_rewrite_target(self._state_directory), cleaned)

    def abandon_rewrite(self) -> None:
        rewrite = self._state.rewrite
        self._state.abandon_rewrite()
        if rewrite is not None and rewrite.generation:
            self.discard_snapshot(rewrite.generation)

    def rebase_log(self, snapshot: InstalledSnapshot) -> None:
        self._log_writer.run(
            lambda: self._log.rebase(snapshot),
            self._callback(lambda replica: replica.maintenance.log_rebased()),
        )

    def exchange_state(self, generation: int, revision: int, time_ms: int) -> None:
        replaced, self._generation = self._generation, generation
        self._state.exchange(revision, time_ms)
        self._tidy_up(lambda: discard_state(self._state_directory, replaced))

    @property
    def is_tidy(self) -> bool:
        return not self._tidying

    def open_state(self, generation: int) -> StateStore:
        self.abandon_rewrite()
        self._state.close()
        self._state = open_received(self._state_directory, generation)
        replaced, self._generation = self._generation, generation
        self._tidy_up(lambda: discard_superseded(self._state_directory, generation))
        if replaced > generation:  # a rewrite took a higher number while the snapshot was being received
            self._tidy_up(lambda: discard_state(self._state_directory, replaced))
        return self._state

    def discard_snapshot(self, generation: int) -> None:
        self._tidy_up(lambda: discard_state(self._state_directory, generation))

    def close(self, *, flush: bool) -> None:
        """Waits for the running jobs, and closes the log and the state. With `flush`, and if there is space,
        the next start has no entries to replay. Raises StorageError."""
        self._log_writer.stop()
        self._state_writer.stop()
        if flush and self._state.freeze():
            with contextlib.suppress(ExhaustedError):
                self._state.flush()
        self._log.close()
        self._state.close()

    def _tidy_up(self, job: Callable[[], None]) -> None:
        """Deletes files in the background. The jobs are counted, because an erasure is complete only when the
        old files are gone (`is_tidy`)."""

        def done(_: None) -> None:
            self._tidying -= 1

        self._tidying += 1
        self._state_writer.tidy_up(job, done)

    def _callback(self, notify: Callable[[Replica], None]) -> Callable[[], None]:
        """Returns a job's completion callback, which notifies the replica and schedules a turn."""

        def on_done() -> None:
            assert self._node is not None, "a disk finished before the node was listening"
            notify(self._node.replica)
            self._node.wake()

        return on_done
