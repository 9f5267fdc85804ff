"""A thread for blocking jobs: the log's fsync and the state's flush. Jobs run in order, one at a time, and
their callbacks run in the event loop's thread.

A job that finds the disk full is retried until it succeeds, and jobs that must follow it wait. Cleanup jobs
run meanwhile, since they free space.
"""

from __future__ import annotations

import asyncio
import contextlib
import queue
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import NamedTuple, TypeVar

import structlog

from kvraft.storage.errors import ExhaustedError, StorageError

T = TypeVar("T")
_log = structlog.get_logger(__name__)

RETRY_S = 0.5


class _Job(NamedTuple):
    work: Callable[[], None]
    retried: tuple[type[Exception], ...]
    """The errors after which `work` is retried."""
    is_in_order: bool


class Worker:
    """One thread and its queue."""

    __slots__ = ("_jobs", "_loop", "_on_failure", "_postponed", "_stalled", "_thread", "_tried_s")

    def __init__(
        self, name: str, loop: asyncio.AbstractEventLoop, on_failure: Callable[[BaseException], None]
    ) -> None:
        """`on_failure` is called in the loop if a job raises; the worker then accepts no more."""
        self._loop = loop
        self._on_failure = on_failure
        self._jobs: queue.SimpleQueue[_Job | None] = queue.SimpleQueue()
        self._stalled: deque[_Job] = deque()
        """A job that found the disk full, and those that must not overtake it."""
        self._postponed: deque[_Job] = deque()
        """Cleanup jobs that have failed and will be retried."""
        self._tried_s = 0.0
        """The monotonic time of the last attempt."""
        self._thread = threading.Thread(target=self._work, name=name, daemon=True)
        self._thread.start()

    @property
    def is_stalled(self) -> bool:
        """Whether a job waits for disk space."""
        return bool(self._stalled)

    def run(self, job: Callable[[], T], on_done: Callable[[T], None]) -> None:
        """Runs `job` in the thread, and then `on_done(result)` in the event loop. The job is retried after
        ExhaustedError. Any other exception of either goes to `on_failure`."""
        self._jobs.put(_Job(lambda: self._finish(job(), on_done), (ExhaustedError,), is_in_order=True))

    def tidy_up(self, job: Callable[[], T], on_done: Callable[[T], None]) -> None:
        """Like `run`, for a job that frees space and may be late. It overtakes the jobs that wait for space,
        and is retried after any StorageError."""
        self._jobs.put(_Job(lambda: self._finish(job(), on_done), (StorageError,), is_in_order=False))

    def stop(self) -> None:
        """Waits for the queued jobs, except those that wait for disk space."""
        self._jobs.put(None)
        self._thread.join()

    def _finish(self, result: T, on_done: Callable[[T], None]) -> None:
        def call_back() -> None:
            try:
                on_done(result)
            except Exception as error:  # noqa: BLE001 - the loop would only log it
                self._on_failure(error)

        self._loop.call_soon_threadsafe(call_back)

    def _work(self) -> None:
        """The thread's main loop. It blocks indefinitely only while no job needs a retry."""
        try:
            while True:
                with contextlib.suppress(queue.Empty):
                    job = self._jobs.get(timeout=RETRY_S if self._stalled or self._postponed else None)
                    if job is None:
                        return
                    self._begin(job)
                if time.monotonic() - self._tried_s >= RETRY_S:
                    self._tried_s = time.monotonic()
                    self._retry(self._postponed)
                    self._retry(self._stalled)
        except BaseException as error:  # noqa: BLE001 - whatever it is, the owner must learn of it
            self._loop.call_soon_threadsafe(self._on_failure, error)

    def _begin(self, job: _Job) -> None:
        """Runs a new job, or queues it behind a stalled one that it must not overtake."""
        if job.is_in_order and self._stalled:
            self._stalled.append(job)
        elif job.is_in_order:
            self._try(job, self._stalled)
        else:
            self._try(job, self._postponed)
            self._retry(self._stalled)  # there may be room now

    def _try(self, job: _Job, waiting: deque[_Job]) -> None:
        try:
            job.work()
        except job.retried as error:
            _log.warning("disk operation failed; retrying", error=str(error))
            waiting.append(job)
            self._tried_s = time.monotonic()

    @staticmethod
    def _retry(waiting: deque[_Job]) -> None:
        """Retries waiting jobs in order, up to the first that fails again."""
        while waiting:
            job = waiting[0]
            try:
                job.work()
            except job.retried:
                return
            waiting.popleft()
