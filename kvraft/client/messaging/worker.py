"""One of several workers on a queue. It leases jobs, and extends their leases in the background.

The results of the current lease go with the request for the next one, so a lease costs one round trip. Other
results, and those of a long lease, go with its extension.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections import deque
from collections.abc import AsyncGenerator, Iterator
from dataclasses import replace

from google.protobuf.duration_pb2 import Duration

from kvraft.api.limits import (
    DEVICE_ID_BYTES_MAX,
    LEASED_MESSAGES_MAX,
    MESSAGE_LEASE_S_MAX,
    NACK_DELAY_S_MAX,
    NACK_REASON_BYTES_MAX,
    USER_ID_BYTES_MAX,
)
from kvraft.client.arguments import check_number, checked
from kvraft.client.errors import KvraftError
from kvraft.client.messaging.limits import check_id, check_text
from kvraft.client.messaging.message import Delivery, Message
from kvraft.client.messaging.message_parts import ContentType
from kvraft.client.releases import Releases
from kvraft.client.users.commands import write
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import rpc
from kvraft.client.wire.pipeline import Pipeline
from kvraft.v1 import message_pb2
from kvraft.v1.message_pb2 import AcknowledgeMessagesRequest, LeaseMessagesResponse

_LEASE = replace(rpc(LeaseMessagesResponse), is_keyed=True)
_POLL_S_MAX = 30.0
_EMPTY_POLL_S = 0.25
"""How often a worker with `until_empty` looks whether the others have finished."""
_RETRY_S = 0.25
"""The backoff after an extension has failed."""
_GENERATED = ContentType.EVENT, ContentType.RECEIPT
_UNANSWERED = "the worker stopped without a result"


@checked
class Job:
    """A leased message. The lease is extended until you call `ack`, `ack_soon`, `nack` or `release`."""

    __slots__ = ("_lease", "delivery")

    def __init__(self, lease: _Lease, delivery: Delivery) -> None:
        self._lease = lease
        self.delivery = delivery

    @property
    def message(self) -> Message:
        return self.delivery.message

    @property
    def text(self) -> str:
        """The payload as text."""
        return self.delivery.message.text

    @property
    def lease_revision(self) -> int:
        """Increases with every lease of this job, so it is a fencing token."""
        return self._lease.revision

    @property
    def remaining_s(self) -> float:
        """Time until the lease expires unless it is extended. At 0, another worker may have the job."""
        return self._lease.remaining_s if self.delivery.seq in self._lease.held else 0.0

    async def ack(self) -> bool:
        """Deletes the job, and waits until that is committed. Returns False if the job has been leased again
        or removed, or already has a result. Raises KvraftError."""
        return await self._lease.acknowledge(self.delivery.seq)

    def ack_soon(self) -> None:
        """Deletes the job with the worker's next request, which saves a round trip."""
        if self._lease.finish(self.delivery.seq):
            self._lease.results.seqs.append(self.delivery.seq)

    def nack(self, delay_s: float = 0.0, reason: str = "") -> None:
        """Counts a failure. Any worker can lease the job again after `delay_s` (at most 1 hour). On its 20th
        failure, it becomes a dead letter with `reason` (at most 256 bytes). Raises ValueError."""
        check_number("delay_s", delay_s, 0, NACK_DELAY_S_MAX)
        check_text("reason", reason, NACK_REASON_BYTES_MAX)
        if self._lease.finish(self.delivery.seq):
            self._lease.results.nacks.add(seq=self.delivery.seq, delay=_duration(delay_s), reason=reason)

    def release(self) -> None:
        """Returns the job to the queue without counting a failure, as before a shutdown."""
        if self._lease.finish(self.delivery.seq):
            self._lease.results.release_seqs.append(self.delivery.seq)
            self._lease.is_due.set()

    def __repr__(self) -> str:
        return f"<Job {self.delivery.seq} from {self.message.sender_id!r}>"


class _Lease:
    """The jobs of one lease, and their unsent results."""

    def __init__(
        self, pipeline: Pipeline, extension: AcknowledgeMessagesRequest, leased: LeaseMessagesResponse
    ) -> None:
        """`extension` has the queue and the duration of a lease."""
        self._pipeline = pipeline
        self._extension = extension
        self._clock = asyncio.get_running_loop().time
        self._expires_at_s = self._clock() + leased.remaining.ToMilliseconds() / 1_000
        self.revision = leased.lease_revision
        self.held = {each.seq: Job(self, Delivery.of(each)) for each in leased.deliveries}
        """The jobs without a result, as far as the lease is known to hold them."""
        self.results = AcknowledgeMessagesRequest()
        self._is_current = True
        """Whether the request for the next lease is yet to take the results."""
        self.is_due = asyncio.Event()
        """Makes `keep` continue at once."""

    @property
    def remaining_s(self) -> float:
        return max(0.0, self._expires_at_s - self._clock())

    @property
    def is_finished(self) -> bool:
        """Whether every job has a result, and all are sent."""
        return not self.held and not self.results.ByteSize()

    def finish(self, seq: int) -> bool:
        """Stops extending the lease of a job, whose result the caller adds. Returns whether it was held."""
        if not self._is_current:
            self.is_due.set()
        return self.held.pop(seq, None) is not None

    def retire(self) -> None:
        """Has `keep` send all further results, and end if there can be none."""
        self._is_current = False
        if not self.held:
            self.is_due.set()

    async def acknowledge(self, seq: int) -> bool:
        """Implements `Job.ack`."""
        return self.finish(seq) and not await self._send(AcknowledgeMessagesRequest(seqs=[seq]))

    @contextlib.contextmanager
    def sending(self) -> Iterator[AcknowledgeMessagesRequest]:
        """Yields the unsent results, and keeps them if the block fails. Repeating a result has no effect."""
        results, self.results = self.results, AcknowledgeMessagesRequest()
        try:
            yield results
        except BaseException:
            self.results.MergeFrom(results)
            raise

    async def keep(self) -> None:
        """Extends the lease after a third of its time, until it is finished. An expired lease can still be
        extended, unless another worker has been faster."""
        while not self.is_finished:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self.remaining_s / 3):
                    await self.is_due.wait()
            self.is_due.clear()
            try:
                await self.report()
            except KvraftError:  # the worker's next request reports a lasting one
                await asyncio.sleep(_RETRY_S)

    async def report(self) -> None:
        """Sends the results, and extends the lease of the other jobs. Raises KvraftError."""
        if self.is_finished:
            return
        started_s = self._clock()
        with self.sending() as results:
            extending = AcknowledgeMessagesRequest(extend_seqs=self.held)
            extending.MergeFrom(results)
            for seq in await self._send(extending):
                self.held.pop(seq, None)
        self._expires_at_s = started_s + self._extension.lease_duration.ToMilliseconds() / 1_000

    async def _send(self, request: AcknowledgeMessagesRequest) -> list[int]:
        """Completes and sends a request. Returns the jobs that the lease no longer holds."""
        request.MergeFrom(self._extension)
        request.lease_revision = self.revision
        _, response = await write(self._pipeline, "acknowledge_messages", request)
        return list(response.lost_seqs)


class Worker:
    """Iterates over the jobs that it leases: `async for job in client.messages.work(...)`.

    It acknowledges events and receipts without yielding them.

    When the loop ends, a job without a result counts as failed, and those not yet yielded are released. To
    wait for that after an early exit, wrap the iterator in `contextlib.aclosing`.

    Raises NotFound (DEVICE_NOT_FOUND), AlreadyExists (SESSION_OPEN) while the device has a receiver, and
    another KvraftError if there is no leader for `timeout_s`.
    """

    __slots__ = ("_extension", "_failover", "_max_messages", "_pipeline", "_releases", "_until_empty")

    def __init__(
        self,
        failover: Failover,
        pipeline: Pipeline,
        releases: Releases,
        device: tuple[str, str],
        *,
        lease_s: float,
        max_messages: int,
        until_empty: bool,
    ) -> None:
        user_id, device_id = device
        check_id("user_id", user_id, USER_ID_BYTES_MAX)
        check_id("device_id", device_id, DEVICE_ID_BYTES_MAX)
        check_number("lease_s", lease_s, 1, MESSAGE_LEASE_S_MAX)
        check_number("max_messages", max_messages, 1, LEASED_MESSAGES_MAX)
        self._failover, self._pipeline, self._releases = failover, pipeline, releases
        self._max_messages, self._until_empty = max_messages, until_empty
        self._extension = AcknowledgeMessagesRequest(
            user_id=user_id, device_id=device_id, lease_duration=_duration(lease_s)
        )

    async def __aiter__(self) -> AsyncGenerator[Job, None]:
        holdings = _Holdings(self._releases)
        self._releases.hold(holdings, holdings.abandon)
        try:
            response = await self._failover.call(_LEASE, self._request(may_wait=not self._until_empty))
            last_seq = response.next_seq - 1
            while True:
                lease = _Lease(self._pipeline, self._extension, response)
                holdings.add(lease)
                if self._until_empty and response.ack_floor >= last_seq:
                    return
                while holdings.unstarted:
                    job = holdings.unstarted.popleft()
                    if job.message.content_type in _GENERATED:
                        job.ack_soon()
                    elif job.remaining_s:
                        yield job
                    else:
                        job.release()
                response = await self._lease_after(lease)
        finally:
            self._releases.let_go(holdings)
            await self._releases.run(holdings.give_back)

    async def _lease_after(self, previous: _Lease) -> LeaseMessagesResponse:
        """Sends the results of a lease with the request for the next one. Raises KvraftError."""
        if previous.results.release_seqs:
            await previous.report()
        previous.retire()
        # With `until_empty`, these results may be the last, and the response must show that at once.
        request = self._request(may_wait=not (self._until_empty and previous.revision))
        with previous.sending() as results:
            request.previous_lease_revision = previous.revision
            request.seqs.extend(results.seqs)
            request.nacks.extend(results.nacks)
            return await self._failover.call(_LEASE, request)

    def _request(self, *, may_wait: bool) -> message_pb2.LeaseMessagesRequest:
        request = message_pb2.LeaseMessagesRequest(
            user_id=self._extension.user_id,
            device_id=self._extension.device_id,
            max_messages=self._max_messages,
            lease_duration=self._extension.lease_duration,
        )
        request.request_id.idempotency_key = os.urandom(16)
        if may_wait:
            # Shorter than an attempt's timeout, so that a node that hangs is detected.
            wait_s = min(self._failover.timeout_s / 4, _EMPTY_POLL_S if self._until_empty else _POLL_S_MAX)
            request.wait.CopyFrom(_duration(wait_s))
        return request


class _Holdings:
    """The unfinished leases of one iteration."""

    def __init__(self, releases: Releases) -> None:
        self._releases = releases
        self._keepers: dict[_Lease, asyncio.Task[None]] = {}
        self.unstarted: deque[Job] = deque()
        """The jobs that have not been yielded."""

    def add(self, lease: _Lease) -> None:
        """Begins to extend a lease, and forgets the finished ones."""
        for finished in [
            each for each, keeper in self._keepers.items() if keeper.done() and each.is_finished
        ]:
            del self._keepers[finished]
        self.unstarted.extend(lease.held.values())
        self._keepers[lease] = asyncio.create_task(lease.keep(), name="kvraft-job-lease")

    def abandon(self) -> None:
        """Begins `give_back`, because the client is closing."""
        self._releases.begin(self.give_back)

    async def give_back(self) -> None:
        """Sends a result for every job. If that fails, the jobs are leased again after their expiry."""
        while self.unstarted:
            self.unstarted.pop().release()
        for lease, keeper in self._keepers.items():
            keeper.cancel()
            for job in list(lease.held.values()):
                job.nack(reason=_UNANSWERED)
        await asyncio.gather(*self._keepers.values(), return_exceptions=True)
        with contextlib.suppress(KvraftError):
            await asyncio.gather(*(lease.report() for lease in self._keepers))


def _duration(seconds: float) -> Duration:
    duration = Duration()
    duration.FromMilliseconds(round(seconds * 1_000))
    return duration
