"""A worker for code without an event loop. The client's thread extends its leases."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing

from kvraft.client.messaging.message import Message
from kvraft.client.messaging.worker import Job, Worker
from kvraft.client.sync.blocking import LoopThread
from kvraft.client.sync.iterating import Closing, SyncIterator


class SyncJob:
    """The blocking version of `Job`."""

    __slots__ = ("_job", "_thread", "delivery")

    def __init__(self, job: Job, thread: LoopThread) -> None:
        self._job = job
        self._thread = thread
        self.delivery = job.delivery

    @property
    def message(self) -> Message:
        return self.delivery.message

    @property
    def text(self) -> str:
        """The payload as text."""
        return self._job.text

    @property
    def lease_revision(self) -> int:
        """Increases with every lease of this job, so it is a fencing token."""
        return self._job.lease_revision

    @property
    def remaining_s(self) -> float:
        """Time until the lease expires unless it is extended. At 0, another worker may have the job."""
        return self._job.remaining_s

    def ack(self) -> bool:
        """Deletes the job, and waits until that is committed. See `Job.ack`. Raises KvraftError."""
        return self._thread.run(self._job.ack)

    def ack_soon(self) -> None:
        """Deletes the job with the worker's next request, which saves a round trip."""
        self._thread.call(self._job.ack_soon)

    def nack(self, delay_s: float = 0.0, reason: str = "") -> None:
        """Counts a failure, and delays the job. See `Job.nack`. Raises ValueError."""

        async def nack() -> None:
            self._job.nack(delay_s, reason)

        self._thread.run(nack)

    def release(self) -> None:
        """Returns the job to the queue without counting a failure, as before a shutdown."""
        self._thread.call(self._job.release)


class SyncWorker(Closing):
    """The blocking version of `Worker`: `for job in client.messages.work("reports", "worker")`. Any thread
    can stop it with `close`."""

    __slots__ = ("_leasing", "_thread", "_worker")

    def __init__(self, worker: Worker, thread: LoopThread) -> None:
        super().__init__()
        self._worker = worker
        self._thread = thread
        self._leasing: set[asyncio.Timeout] = set()
        """The waits for a job that are in progress. Only the client's thread uses it."""

    def __iter__(self) -> Iterator[SyncJob]:
        return SyncIterator(self._thread, self._leased())

    def close(self) -> None:
        """Stops leasing, and ends each loop after its running job, which keeps its lease until then.
        Thread-safe and idempotent."""
        self._is_closed = True
        self._thread.call(self._end_waits)

    def _end_waits(self) -> None:
        while self._leasing:
            self._leasing.pop().reschedule(0)

    async def _leased(self) -> AsyncGenerator[tuple[SyncJob], None]:
        async with aclosing(aiter(self._worker)) as jobs:
            while not self._is_closed and (job := await self._next(jobs)):
                yield (SyncJob(job, self._thread),)

    async def _next(self, jobs: AsyncGenerator[Job, None]) -> Job | None:
        """Waits for a job. Returns None if the iteration ends or the worker is closed first."""
        wait = asyncio.timeout(None)
        try:
            async with wait:
                self._leasing.add(wait)
                return await anext(jobs, None)
        except TimeoutError:
            if wait.expired():
                return None
            raise
        finally:
            self._leasing.discard(wait)
