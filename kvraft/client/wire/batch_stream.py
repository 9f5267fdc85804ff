"""The queued calls, the batches in flight and the Pipeline stream of one client.

The stream has its own failover loop instead of `attempts`, because only its calls have deadlines. A broken
stream fails no call: a batch that may have been applied is resent under its request ID, and other calls are
queued again. The stream also leaves a healthy node to follow the leader.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence, Sized
from functools import partial
from typing import TypeVar

import grpc.aio
from google.protobuf.message import Message

from kvraft.client.errors import (
    ClientClosed,
    DeadlineExceeded,
    KvraftError,
    OutcomeUnknown,
    Unavailable,
)
from kvraft.client.wire.attempts import is_retried
from kvraft.client.wire.background import BackgroundTask, broken
from kvraft.client.wire.batch_limits import LimitsByTimeout
from kvraft.client.wire.batches import Batch, ReadBatch, ReadCall, WriteBatch, WriteCall
from kvraft.client.wire.deadlines import Deadlines
from kvraft.client.wire.endpoint import CONNECT_WAIT_S, Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import LeaderTracker
from kvraft.client.wire.method import Method
from kvraft.client.wire.pacing import pause_s
from kvraft.client.wire.registration import Registration
from kvraft.client.wire.status import (
    ANSWER_GONE,
    FAILED_WRITE,
    UNIMPLEMENTED,
    error_from_status,
    error_of_batch,
    last_started_tag,
    never_arrived,
    without_outcome,
)
from kvraft.v1 import pipeline_pb2

_PIPELINE = Method("/kvraft.v1.PipelineService/Pipeline", pipeline_pb2.PipelineResponse.FromString)
BATCHES_MAX = 2
"""Write batches in flight, and read batches: one is being committed while the next is sent. More would only
be smaller."""
BATCH_CALLS_MAX = 1_000
SHARED_CALLS_MIN = 256
"""Up to this many calls go in one batch; more are split evenly. Callers that are answered together call again
together, so one batch would otherwise keep nearly all of them, and the client and the nodes would take turns
idling."""
BATCH_BYTES_MAX = 1 << 20
"""A larger call is sent alone."""
_REFUSAL_S = 0.1
"""How long a stream waits for a refusal before it writes, if a failed write has hidden the last status."""

CallT = TypeVar("CallT", WriteCall, ReadCall)
Failure = Callable[[str, bool], KvraftError]
"""Builds the error for a call, given its name and whether it writes."""


class _Requests:
    """The request iterator of one stream. It is no generator, because gRPC may drop it at any time."""

    __slots__ = ("_next", "address", "delay_s", "is_over", "unconnected", "waiter")

    def __init__(
        self, next_request: Callable[[_Requests], Awaitable[pipeline_pb2.PipelineRequest]], address: str
    ) -> None:
        self._next = next_request
        self.address = address
        self.delay_s = 0.0
        """The wait before the first request."""
        self.is_over = False
        """Set when the stream ends, so that a pending `__anext__` takes no further batch."""
        self.unconnected: grpc.aio.StreamStreamCall[Message, pipeline_pb2.PipelineResponse] | None = None
        """The stream, if it was opened without a connection. A batch counts as sent once it is taken, so a
        call that timed out just before that stream fails would have an unknown outcome."""
        self.waiter: asyncio.Task[object] | None = None
        """gRPC's task, while it waits for that connection."""

    async def await_connection(self) -> None:
        """Raises StopAsyncIteration if the stream fails instead, whose reader gets the status."""
        assert self.unconnected is not None
        self.waiter = asyncio.current_task()
        try:
            await self.unconnected.wait_for_connection()
        except grpc.aio.AioRpcError:
            raise StopAsyncIteration from None
        finally:
            self.unconnected = self.waiter = None

    def end(self) -> None:
        """Notes that the stream has ended. gRPC does not end the wait for a cancelled stream's connection."""
        self.is_over, self.unconnected = True, None
        if self.waiter is not None:
            self.waiter.cancel()

    def __aiter__(self) -> _Requests:
        return self

    async def __anext__(self) -> pipeline_pb2.PipelineRequest:
        try:
            if self.delay_s:
                await asyncio.sleep(self.delay_s)
                self.delay_s = 0.0
            return await self._next(self)
        except asyncio.CancelledError:
            if not self.is_over:
                raise
            raise StopAsyncIteration from None  # for any other exception, gRPC formats a traceback


class BatchStream:
    """Batches the calls of a client (see `pipeline`). Callers wait only for their own calls. If the
    background task ends, the next call or periodic check restarts it."""

    def __init__(
        self, failover: Failover, leader: LeaderTracker, *, registers: bool, keyed: bool = False
    ) -> None:
        self._failover = failover
        self.registers = registers and not keyed
        """Whether batches are deduplicated by a registered client ID."""
        self.is_keyed = keyed
        """Whether they are deduplicated by idempotency keys instead."""
        self._registration = Registration(failover, self._on_registered)
        self._leader = leader
        self.writes: deque[WriteCall] = deque()
        self.reads: deque[ReadCall] = deque()
        """Calls that are in no batch yet."""
        self._in_flight: dict[int, Batch] = {}
        self._limits = LimitsByTimeout()
        self._dropped = 0
        """The late writes that the node has not been told of."""
        self._hidden_statuses: set[str] = set()
        """The endpoints whose last stream ended with a failed write."""
        self._next_tag = 1
        self._calls_min = 1
        """The queued calls that justify a batch while another is in flight."""
        self._due = asyncio.Event()
        """Set when a batch may be due, or the stream should end."""
        self._must_reconnect = False
        self._failed_streams = 0
        """Consecutive streams that have failed."""
        self._failure: Failure | None = None
        """The latest failure."""
        self._unimplemented: set[str] = set()
        """Endpoints whose last response was UNIMPLEMENTED."""
        self._resend: deque[Batch] = deque()
        """Batches from earlier streams that this one has yet to send."""
        self._silent_since_s: float | None = None
        """Since when this stream has been waiting for a response."""
        self._stream: grpc.aio.StreamStreamCall[Message, pipeline_pb2.PipelineResponse] | None = None
        self._runner = BackgroundTask("kvraft-pipeline", self._run, self._on_task_end)
        self._deadlines = Deadlines[WriteCall | ReadCall](self._expire, self._check)
        self.waiting = self._deadlines.waiting
        """All calls that have not ended."""
        self._is_closing = False
        self.cell_id: int | None = None
        """The cell whose calls it carries, with direct routing."""

    def add(self, queue: deque[CallT], call: CallT, now_s: float) -> None:
        """Queues a call and starts its deadline. Raises ClientClosed."""
        if self._is_closing:
            raise ClientClosed
        self._deadlines.add(call, now_s)
        queue.append(call)
        if len(queue) in (1, self._calls_min):  # otherwise an earlier call has done this
            self._due.set()
            self._runner.want()

    async def close(self) -> None:
        """Fails all calls and unregisters the client."""
        self._is_closing = True  # a new call would restart the task
        self._deadlines.close()
        await self._runner.stop()
        for call in self.waiting:
            call.fail(_closed(call))
        await self._registration.close()

    # --- calls --------------------------------------------------------------------------------

    def _check(self, now_s: float) -> bool:
        """Drops abandoned calls and batches, leaves an unresponsive node and restarts the background task.
        Returns whether any call remains."""
        for batch in list(self._in_flight.values()):
            if all(call.done.done() for call in batch.calls):
                if batch.writes and now_s >= batch.calls[0].ends_at_s:
                    self._limits.of(batch.calls[0]).note_timeout(len(batch.calls))
                self._end(batch)
        for queue in (self.writes, self.reads):
            while queue and queue[0].done.done():
                queue.popleft()
        if (
            self._silent_since_s is not None
            and now_s - self._silent_since_s > self._failover.timeout_s / 2
            and len(self._failover.addresses) > 1
            and not self._has_unrepeatable()
        ):
            self._must_reconnect = True
            if self._stream is not None:
                self._stream.cancel()
        has_calls = bool(self.writes or self.reads or self._in_flight)
        if has_calls:
            self._runner.want()
        return has_calls

    def _expire(self, call: WriteCall | ReadCall) -> None:
        """Fails a call that has timed out."""
        call.fail(
            self._timeout_error(call, maybe_applied=call.batch is not None and call.batch.maybe_applied)
        )

    def _timeout_error(self, call: WriteCall | ReadCall, *, maybe_applied: bool) -> KvraftError:
        writes = isinstance(call, WriteCall)
        failure = None if self._failure is None else self._failure(call.name, writes)
        waited = f"{call.name} timed out after {call.timeout_s:g} s"
        if maybe_applied:
            if isinstance(failure, OutcomeUnknown):
                return failure
            if failure is not None and not (self.registers or self.is_keyed):
                return _in_doubt(failure, maybe_applied=True)
            return OutcomeUnknown(
                f"{waited} [DEADLINE_EXCEEDED]. It may have been applied: read before writing again.",
                reason="DEADLINE_EXCEEDED",
            )
        if failure is not None and failure.applied == "no":
            failure.add_note(f"Retried for {call.timeout_s:g} s.")
            return failure
        outcome = " It was not applied." if writes else ""
        return DeadlineExceeded(f"{waited} [DEADLINE_EXCEEDED].{outcome}", reason="DEADLINE_EXCEEDED")

    # --- batches ------------------------------------------------------------------------------

    def _next_batch(self) -> Batch | None:
        if self.reads and self._is_due(self.reads, ReadBatch) and (reads := self._take_reads()):
            return self._begin(ReadBatch(self._next_tag, reads))
        if self.writes and self._is_due(self.writes, WriteBatch):
            if not self.registers:
                if writes := self._take_writes():
                    return self._begin(WriteBatch(self._next_tag, writes, None, keyed=self.is_keyed))
            elif self._registration.client_id is None:
                self._registration.register()
            elif writes := self._take_writes():
                return self._begin(WriteBatch(self._next_tag, writes, self._registration.number()))
        return None

    def _is_due(self, waiting: Sized, kind: type[Batch]) -> bool:
        """Returns whether to send the next batch of a kind. A few calls wait behind a large batch, because a
        batch costs a node as much as dozens of calls."""
        in_flight = self._counted(kind)
        sent = sum(len(each.calls) for each in in_flight)
        self._calls_min = -(-sent // 2)
        # Calls that only `calls_max` has split keep their order: a second batch could overtake a resent call.
        is_split = kind is WriteBatch and any(
            self._limits.of(each.calls[0]).calls_max < sent + len(waiting) <= SHARED_CALLS_MIN
            for each in in_flight
        )
        is_serial = is_split or (kind is WriteBatch and self._has_better_endpoint())
        return len(in_flight) < (1 if is_serial else BATCHES_MAX) and len(waiting) >= self._calls_min

    def _counted(self, kind: type[Batch]) -> list[Batch]:
        """Returns the batches that count toward `BATCHES_MAX`."""
        return [each for each in self._in_flight.values() if isinstance(each, kind) and not each.is_stalled]

    def _begin(self, batch: Batch) -> Batch:
        self._next_tag += 1
        self._in_flight[batch.tag] = batch
        for call in batch.calls:
            call.batch = batch
        return batch

    def _end(self, batch: Batch) -> None:
        self._in_flight.pop(batch.tag, None)
        if isinstance(batch, WriteBatch) and batch.number is not None:
            self._registration.ended(batch.number)
        self._due.set()

    def _calls_max(self, waiting: Sized, kind: type[Batch]) -> int:
        """Returns the maximum number of calls in the next batch of a kind."""
        in_flight = sum(len(each.calls) for each in self._counted(kind))
        even = -(-(len(waiting) + in_flight) // BATCHES_MAX)
        return min(BATCH_CALLS_MAX, max(SHARED_CALLS_MIN, even))

    def _take_writes(self) -> list[WriteCall]:
        taken: list[WriteCall] = []
        size_bytes = 0
        limits = self._limits.of(next((each for each in self.writes if not each.done.done()), self.writes[0]))
        calls_max = min(self._calls_max(self.writes, WriteBatch), limits.calls_max)
        self._dropped += limits.drop_late(self.writes, calls_max, asyncio.get_running_loop().time())
        while self.writes and len(taken) < calls_max:
            call = self.writes[0]
            size_bytes += call.size_bytes
            if taken and size_bytes > BATCH_BYTES_MAX:
                break
            self.writes.popleft()
            if not call.done.done():
                taken.append(call)
        return taken

    def _take_reads(self) -> list[ReadCall]:
        """Takes consecutive reads with the same consistency."""
        taken: list[ReadCall] = []
        size_bytes = 0
        calls_max = self._calls_max(self.reads, ReadBatch)
        while self.reads and len(taken) < calls_max:
            call = self.reads[0]
            size_bytes += len(call.key)
            if taken and (call.consistency != taken[0].consistency or size_bytes > BATCH_BYTES_MAX):
                break
            self.reads.popleft()
            if not call.done.done():
                taken.append(call)
        return taken

    def _on_registered(self, failure: KvraftError | None) -> None:
        if failure is not None and is_retried(failure) and failure.reason != UNIMPLEMENTED:
            self._failure = lambda name, _: Unavailable(
                f"{name} was not applied: the client could not register with the cluster. {failure}",
                reason=failure.reason,
            )
        elif failure is not None:
            while self.writes:
                self.writes.popleft().fail(failure)
        self._due.set()

    def _on_task_end(self, failure: BaseException | None) -> None:
        """Handles the end of the background task. Anything but cancellation is a bug, and fails all calls."""
        if not isinstance(failure, asyncio.CancelledError):
            self._fail_all(lambda name, writes: broken(name, failure, writes=writes))

    # --- the stream ---------------------------------------------------------------------------

    async def _run(self) -> None:
        """Opens one stream after another until the client is closed."""
        while True:
            while not (self.writes or self.reads or self._in_flight):
                self._due.clear()
                await self._due.wait()
            endpoint = self._failover.endpoint
            await self._run_stream(endpoint)
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                # gRPC swallowed the cancellation as the end of its call.
                raise asyncio.CancelledError
            if len(self._unimplemented) == len(set(self._failover.addresses)) and self._failure is not None:
                self._unimplemented.clear()
                self._fail_all(self._failure)
            self._leader.leave(endpoint)  # first, or `move` could return to a leader that has just failed
            if not self._leader.move():
                self._failover.leave(endpoint)
                self._failed_streams += 1
                if self._failed_streams % len(self._failover.addresses) == 0:
                    await asyncio.sleep(
                        pause_s(self._failed_streams // len(self._failover.addresses), self._failover.rng)
                    )

    async def _run_stream(self, endpoint: Endpoint) -> None:
        """Sends batches on one stream until it ends."""
        try:
            await endpoint.settle(min(CONNECT_WAIT_S, self._failover.timeout_s / 2))
        except Unavailable as error:
            self._failure = partial(_of_connecting, error)
            return
        self._must_reconnect = False
        self._silent_since_s = None
        self._resend = deque(self._in_flight.values())
        requests = _Requests(self._next_request, endpoint.address)
        if endpoint.address in self._hidden_statuses:
            self._hidden_statuses.remove(endpoint.address)
            requests.delay_s = _REFUSAL_S
        self._stream = endpoint.bidirectional(_PIPELINE, requests)
        if endpoint.has_failed:
            requests.unconnected = self._stream
        try:
            await self._receive(self._stream, endpoint)
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise
            # The stream was left, or the application cancelled gRPC's own tasks.
        except grpc.aio.AioRpcError as status:
            self._failure = partial(_of_status, status, endpoint.address)
            if FAILED_WRITE in (status.details() or ""):
                self._hidden_statuses.add(endpoint.address)
            failure = self._failure("Pipeline", True)
            last_tag = 0 if never_arrived(status, failure.reason) else last_started_tag(status)
            for batch in self._in_flight.values():  # every stream sends them in the order of their tags
                if last_tag is not None and batch.tag > last_tag:
                    batch.refused(maybe_applied=False)
            if failure.reason == UNIMPLEMENTED:
                self._unimplemented.add(endpoint.address)
            elif not is_retried(self._failure("Pipeline", False)):
                self._fail_all(self._failure)
        finally:
            requests.end()
            self._silent_since_s = None
            self._stream.cancel()
            self._due.set()
            self._on_stream_end()

    def _on_stream_end(self) -> None:
        """Handles the batches in flight when their stream has ended. One that may have been applied is kept
        for resending if it has a request ID, and fails otherwise. The calls of the others are queued again,
        so that a call which then times out as not applied is never sent."""
        for batch in reversed(list(self._in_flight.values())):  # requeuing prepends
            batch.lost()
            if not batch.maybe_applied:
                self._end(batch)
                self._requeue(batch.calls)
            elif batch.ends_in_doubt:
                for call in batch.calls:
                    call.fail(self._timeout_error(call, maybe_applied=True))
                self._end(batch)

    async def _next_request(self, requests: _Requests) -> pipeline_pb2.PipelineRequest:
        if requests.unconnected is not None:
            self._silent_since_s = asyncio.get_running_loop().time()
            await requests.await_connection()
            self._silent_since_s = None
        while not requests.is_over:
            batch = self._resend.popleft() if self._resend else self._next_batch()
            if batch is not None and batch.tag in self._in_flight:
                batch.sent(now_s := asyncio.get_running_loop().time())
                if self._silent_since_s is None:
                    self._silent_since_s = now_s
                for span in batch.spans:
                    span.sent_to(requests.address)
                request = batch.request(self._registration.first_unacknowledged)
                if batch.writes:
                    request.dropped_writes, self._dropped = self._dropped, 0
                return request
            if batch is None:
                self._due.clear()
                await self._due.wait()
        raise StopAsyncIteration

    async def _receive(
        self,
        call: grpc.aio.StreamStreamCall[Message, pipeline_pb2.PipelineResponse],
        endpoint: Endpoint,
    ) -> None:
        # Not `async for`: at shutdown, the event loop would try to close gRPC's generator while it runs.
        while isinstance(response := await call.read(), pipeline_pb2.PipelineResponse):
            batch = self._in_flight.get(response.tag)
            if batch is None:
                pass  # all of its calls have ended
            elif response.HasField("error"):
                self._on_batch_error(batch, response.error, endpoint.address)
            elif response.interim:
                batch.is_stalled = True
                batch.answered(response, endpoint.address)
                self._due.set()
            elif (outage := self._outage(response)) is not None:
                self._on_batch_error(batch, outage, endpoint.address)
            else:
                self._failed_streams = 0
                self._unimplemented.clear()
                self._end(batch)
                self._requeue(resent := batch.answered(response, endpoint.address))
                if batch.writes and not batch.is_stalled:
                    took_s = asyncio.get_running_loop().time() - batch.sent_s
                    self._limits.of(batch.calls[0]).note(
                        executed=len(batch.calls) - len(resent), resent=len(resent), took_s=took_s
                    )
                self._leader.heard(response.header, endpoint)
            self._silent_since_s = asyncio.get_running_loop().time() if self._in_flight else None
            if self._must_reconnect or (self._has_better_endpoint() and self._is_drained()):
                return

    def _has_better_endpoint(self) -> bool:
        """Returns whether the stream should move, once it is drained."""
        return self._leader.is_elsewhere

    def _is_drained(self) -> bool:
        """Returns whether the stream can end without resending a write that is about to be answered. A
        sharded cluster would report its messages as duplicates."""
        return not (self._counted(WriteBatch) or self._has_unrepeatable())

    def _outage(self, response: pipeline_pb2.PipelineResponse) -> pipeline_pb2.PipelineError | None:
        """Returns the error of a batch that failed only for unavailable cells, if it should be retried.

        A retry interrupts the stream, so it must not delay calls that need other cells."""
        if not response.results or not all("cell_id" in each.error.metadata for each in response.results):
            return None
        errors = [each.error for each in response.results]
        is_alone = len(self._in_flight) == 1 and not (self.writes or self.reads)
        if is_alone or all(each.metadata["cell_id"] == str(self.cell_id) for each in errors):
            return max(errors, key=lambda error: error.maybe_applied)
        return None

    def _has_unrepeatable(self) -> bool:
        """Returns whether ending the stream would leave a write's outcome unknown."""
        return any(batch.ends_in_doubt for batch in self._in_flight.values())

    def _on_batch_error(self, batch: Batch, error: pipeline_pb2.PipelineError, address: str) -> None:
        # Only a result for the request ID settles an earlier attempt; a refusal does not.
        was_in_doubt = batch.refused(maybe_applied=error.maybe_applied)
        failure: Failure = partial(_of_batch, error, address)
        if error.reason == "OVERLOADED" and batch.writes:
            self._limits.of(batch.calls[0]).note_overload(len(batch.calls))
        is_unknown_client = error.reason == "UNKNOWN_CLIENT" and isinstance(batch, WriteBatch)
        is_over = error.reason in ANSWER_GONE and (was_in_doubt or batch.ends_in_doubt)
        retries = (was_in_doubt and not is_unknown_client) or is_retried(failure("Pipeline", batch.writes))
        if retries and not is_over:
            self._failure = failure
            self._must_reconnect = True
            return
        self._end(batch)
        if isinstance(batch, WriteBatch) and batch.number is not None and is_unknown_client:
            self._registration.lost(batch.number)
            if was_in_doubt:
                self._fail_unregistered(batch)
            else:
                self._requeue(batch.calls)
            return
        rejected = batch.rejected_calls(error)
        for call in rejected:
            call.fail(failure(call.name, batch.writes))
        self._requeue([call for call in batch.calls if call not in rejected])

    @staticmethod
    def _fail_unregistered(batch: WriteBatch) -> None:
        for call in batch.calls:
            call.fail(
                OutcomeUnknown(
                    f"The response to {call.name} was lost, and the client's registration has expired "
                    "[UNKNOWN_CLIENT]. It may have been applied: read before writing again.",
                    reason="UNKNOWN_CLIENT",
                )
            )

    def _requeue(self, calls: Sequence[WriteCall | ReadCall]) -> None:
        """Queues calls that were definitely not applied at the front, unless they have ended."""
        for call in reversed(calls):
            if call.done.done():
                continue
            call.batch = None
            if isinstance(call, WriteCall):
                self.writes.appendleft(call)
            else:
                self.reads.appendleft(call)
        if calls:
            self._due.set()

    def _fail_all(self, failure: Failure) -> None:
        """Fails every call, after an error that no retry can fix."""
        for batch in list(self._in_flight.values()):
            for call in batch.calls:
                call.fail(_in_doubt(failure(call.name, batch.writes), maybe_applied=batch.maybe_applied))
            self._end(batch)
        for call in self.waiting:
            call.fail(failure(call.name, isinstance(call, WriteCall)))
        self.writes.clear()
        self.reads.clear()


def _in_doubt(error: KvraftError, *, maybe_applied: bool) -> KvraftError:
    """Returns the error of a call whose stream has ended, with an unknown outcome if it was in flight."""
    if maybe_applied and error.applied == "no":
        return OutcomeUnknown(
            f"{without_outcome(str(error))} The write was in flight and may have been applied: read before "
            "writing again.",
            reason=error.reason,
        )
    return error


def _closed(call: WriteCall | ReadCall) -> KvraftError:
    if isinstance(call, WriteCall) and call.batch is not None and call.batch.maybe_applied:
        return OutcomeUnknown(
            f"{call.name} was in flight when the client was closed [CANCELLED]. It may have been applied.",
            reason="CANCELLED",
        )
    return Unavailable(
        f"{call.name} was not sent before the client was closed [CANCELLED].", reason="CANCELLED"
    )


def _of_connecting(error: Unavailable, name: str, _writes: bool) -> KvraftError:
    return Unavailable(f"{name} was not sent: {error}", reason=error.reason)


def _of_status(status: grpc.aio.AioRpcError, address: str, name: str, writes: bool) -> KvraftError:
    return error_from_status(status, call=name, writes=writes, endpoint=address)


def _of_batch(error: pipeline_pb2.PipelineError, address: str, name: str, writes: bool) -> KvraftError:
    return error_of_batch(error, call=name, writes=writes, endpoint=address)
