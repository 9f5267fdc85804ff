"""Writes the log without blocking the event loop.

The common append is one system call. The event loop encodes its record, and `WriteThread` makes the call. All
other work runs in a Python thread: a new segment, a snapshot, a compaction, and the retries on a full disk.
Without the C extension, every append does. The two threads never use the log at the same time.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from functools import partial

from kvraft.metrics.histogram import STEP_SECONDS, Histogram
from kvraft.node.disk.worker import Worker
from kvraft.storage.errors import ExhaustedError
from kvraft.storage.interfaces import LogWrite
from kvraft.storage.log import SegmentedLog

try:
    from kvraft.storage.write_thread import WriteThread

    HAS_WRITE_THREAD = True
except ImportError:
    HAS_WRITE_THREAD = False

Job = Callable[[], None]


def _start_thread() -> WriteThread | None:
    """Returns None if the extension is not built, or the system refuses an eventfd."""
    try:
        return WriteThread("kvraft-append") if HAS_WRITE_THREAD else None
    except OSError:
        return None


class LogWriter:
    """Runs the jobs on one log in order. Their callbacks run in the event loop."""

    def __init__(
        self, log: SegmentedLog, loop: asyncio.AbstractEventLoop, on_failure: Callable[[BaseException], None]
    ) -> None:
        """`on_failure` is called in the loop if a job or a callback raises."""
        self._log, self._loop, self._on_failure = log, loop, on_failure
        self._worker = Worker("kvraft-log", loop, on_failure)
        self._jobs = 0
        """The number of the worker's unfinished jobs, including those in `_queued`."""
        self._thread = _start_thread()
        self._appending: tuple[LogWrite, Job] | None = None
        """The write that `_thread` is making, and its callback."""
        self._queued: list[Job] = []
        """Each passes a job to the worker, after that write."""
        self.seconds = Histogram(STEP_SECONDS)
        """The latency of appends, including the sync."""
        self.last_s = 0.0
        """The latency of the last append, or of a later test."""
        self.ended_s = self._began_s = time.perf_counter()
        """When that has ended."""
        if self._thread is not None:
            loop.add_reader(self._thread.descriptor, self._on_written)

    @property
    def is_stalled(self) -> bool:
        """Whether a job waits for disk space."""
        return self._worker.is_stalled

    @property
    def latency_s(self) -> float:
        """The latency of the last write, or the age of the unfinished one if that is greater."""
        if self._thread is not None and self._appending is not None:
            return max(self.last_s, self._thread.elapsed_s)
        began_s = self._began_s
        return max(self.last_s, time.perf_counter() - began_s if began_s > self.ended_s else 0.0)

    def append(self, write: LogWrite, on_done: Job) -> None:
        """Appends durably, and then calls back. One at a time. Raises StorageError."""
        if self._thread is not None and not self._jobs and self._log.begin_append(write, self._thread.start):
            self._appending = write, on_done
        else:
            self.run(partial(self._append_blocking, write), on_done)

    def _on_written(self) -> None:
        assert self._thread is not None
        assert self._appending is not None
        (write, on_done), self._appending = self._appending, None
        try:
            self._end_append(write, on_done, self._thread)
        except Exception as error:  # noqa: BLE001 - the loop would only log it
            self._on_failure(error)

    def _end_append(self, write: LogWrite, on_done: Job, thread: WriteThread) -> None:
        try:
            self._log.end_append(thread.take_result)
        except ExhaustedError:
            self.run(partial(self._append_blocking, write), on_done)
            self._start_queued()
            return
        self.last_s, self.ended_s = thread.elapsed_s, time.perf_counter()
        self.seconds.note(self.last_s)
        self._start_queued()
        on_done()

    def _append_blocking(self, write: LogWrite) -> None:
        self._time(partial(self._log.append, write))
        self.seconds.note(self.last_s)

    def test(self, write: Job, on_done: Job) -> None:
        """Like `run`, for a job whose duration counts as the disk's latency."""
        self.run(partial(self._time, write), on_done)

    def _time(self, write: Job) -> None:
        self._began_s = time.perf_counter()
        write()
        self.ended_s = time.perf_counter()
        self.last_s = self.ended_s - self._began_s

    def run(self, job: Job, on_done: Job) -> None:
        """See `Worker.run`."""
        self._queue(partial(self._worker.run, job, partial(self._on_job_done, on_done)))

    def tidy_up(self, job: Job, on_done: Job) -> None:
        """See `Worker.tidy_up`."""
        self._queue(partial(self._worker.tidy_up, job, partial(self._on_job_done, on_done)))

    def _queue(self, start: Job) -> None:
        self._jobs += 1
        if self._appending is None:
            start()
        else:
            self._queued.append(start)

    def _start_queued(self) -> None:
        while self._queued:
            self._queued.pop(0)()

    def _on_job_done(self, on_done: Job, _: None) -> None:
        self._jobs -= 1
        on_done()

    def stop(self) -> None:
        """Waits for the writes in flight. The jobs that wait behind an append, or for disk space, are
        dropped."""
        if (thread := self._thread) is not None:
            self._thread = self._appending = None
            self._loop.remove_reader(thread.descriptor)
            thread.stop()
        self._worker.stop()
