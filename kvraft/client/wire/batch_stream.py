"""The queues, the batches under way, and the stream of one client.

This is no call whose attempts could be counted (`attempts`), so it goes from node to node by itself: it has
no deadline, but each of its calls has one; it fails none of them with its stream, since what may have been
applied has a number and goes on at the next node, and everything else can travel anew; and it leaves a node
that works when the leader is elsewhere. After which failures it goes on, and how long it rests when all nodes
have failed, is the same.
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
from kvraft.client.wire.batches import Batch, ReadBatch, ReadCall, WriteBatch, WriteCall
from kvraft.client.wire.deadlines import Deadlines
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import Leader
from kvraft.client.wire.method import Method
from kvraft.client.wire.pacing import pause_s
from kvraft.client.wire.registration import Registration
from kvraft.client.wire.status import (
    ANSWER_GONE,
    UNIMPLEMENTED,
    error_from_status,
    error_of_batch,
    never_arrived,
)
from kvraft.v1 import pipeline_pb2

_PIPELINE = Method("/kvraft.v1.PipelineService/Pipeline", pipeline_pb2.PipelineResponse.FromString)
BATCHES_MAX = 2
"""Of a kind, under way: one on the disks while the next one travels. More would only be smaller."""
BATCH_CALLS_MAX = 1_000
SHARED_CALLS_MIN = 256
"""Up to so many calls travel in one batch if they can; of more, each batch has its even share. Otherwise one
batch would have nearly all of a crowd for ever, since those who are answered together call again together,
and the client would rest while the nodes work, and they while it does."""
BATCH_BYTES_MAX = 1 << 20
"""A single larger call still goes, alone."""

CallT = TypeVar("CallT", WriteCall, ReadCall)
Failure = Callable[[str, bool], KvraftError]
"""What went wrong, as the error of a call of this name that writes, or does not."""


class _Frames:
    """The requests of one stream. (Not a generator: gRPC lets go of it at any moment.)"""

    __slots__ = ("_next", "is_over")

    def __init__(self, next_frame: Callable[[_Frames], Awaitable[pipeline_pb2.PipelineRequest]]) -> None:
        self._next = next_frame
        self.is_over = False
        """Set when the stream is left: whoever still waits for a request of it must not get one."""

    def __aiter__(self) -> _Frames:
        return self

    async def __anext__(self) -> pipeline_pb2.PipelineRequest:
        return await self._next(self)


class BatchStream:
    """What the calls of a client share: see `pipeline`. Nobody waits for its tasks, but each call for its
    own end; whatever becomes of a task, the next call or look begins it anew."""

    def __init__(self, failover: Failover, leader: Leader, *, registers: bool, keyed: bool = False) -> None:
        self._failover = failover
        self._registers = registers and not keyed
        self._keyed = keyed
        self._registration = Registration(failover, self._registered)
        self._leader = leader
        self.writes: deque[WriteCall] = deque()
        self.reads: deque[ReadCall] = deque()
        """In which calls wait."""
        self._under_way: dict[int, Batch] = {}
        self._next_tag = 1
        self._enough = 1
        """So many calls that wait are a batch, while another one is under way."""
        self._due = asyncio.Event()
        """Set when a batch may be made, or the stream be left."""
        self._leave = False
        self._rounds = 0
        """Failures in a row."""
        self._failure: Failure | None = None
        """The last one."""
        self._strangers: set[str] = set()
        """Endpoints that do not serve clients, as far as they last said."""
        self._resend: deque[Batch] = deque()
        """Under way already when the stream was opened, and not yet sent again."""
        self._silent_since_s: float | None = None
        """Since when something is under way over this stream and nothing comes."""
        self._stream: grpc.aio.StreamStreamCall[Message, pipeline_pb2.PipelineResponse] | None = None
        self._runner = BackgroundTask("kvraft-pipeline", self._run, self._ran)
        self._deadlines = Deadlines[WriteCall | ReadCall](self._expire, self._look_after)
        self.waiting = self._deadlines.waiting
        """All calls whose callers wait."""
        self._is_closing = False
        self.cell_id: int | None = None
        """The cell whose calls it carries, with direct routing."""

    def add(self, queue: deque[CallT], call: CallT, now_s: float) -> None:
        """Puts a call into one of the queues, for somebody who waits for it from now on. Raises
        ClientClosed."""
        if self._is_closing:
            raise ClientClosed
        self._deadlines.add(call, now_s)
        queue.append(call)
        if len(queue) in (1, self._enough):  # otherwise one before it has said so
            self._due.set()
            self._runner.want()

    async def close(self) -> None:
        """Ends what is under way, and gives the client's number back."""
        self._is_closing = True  # whoever calls meanwhile would begin everything anew
        self._deadlines.close()
        await self._runner.stop()
        for call in self.waiting:
            call.fail(_closed(call))
        await self._registration.close()

    # --- calls --------------------------------------------------------------------------------

    def _look_after(self, now_s: float) -> bool:
        """Forgets what nobody waits for, notices a node that does not answer, and sees to it that somebody
        works. Whether there is still something."""
        for batch in list(self._under_way.values()):
            if all(call.done.done() for call in batch.calls):
                self._end(batch)
        for queue in (self.writes, self.reads):
            while queue and queue[0].done.done():
                queue.popleft()
        if (
            self._silent_since_s is not None
            and now_s - self._silent_since_s > self._failover.timeout_s / 2
            and len(self._failover.addresses) > 1
            and not self._holds_doubtful()
        ):
            self._leave = True
            if self._stream is not None:
                self._stream.cancel()
        is_wanted = bool(self.writes or self.reads or self._under_way)
        if is_wanted:
            self._runner.want()
        return is_wanted

    def _expire(self, call: WriteCall | ReadCall) -> None:
        """Ends a call whose time is up."""
        call.fail(self._too_late(call, maybe_applied=call.batch is not None and call.batch.maybe_applied))

    def _too_late(self, call: WriteCall | ReadCall, *, maybe_applied: bool) -> KvraftError:
        writes = isinstance(call, WriteCall)
        failure = None if self._failure is None else self._failure(call.name, writes)
        waited = f"{call.name} timed out after {call.timeout_s:g} s."
        if maybe_applied:
            if isinstance(failure, OutcomeUnknown):
                return failure
            if failure is not None and not (self._registers or self._keyed):
                return _in_doubt(failure, maybe_applied=True)
            return OutcomeUnknown(
                f"{waited} It may have been applied: read before writing again.", reason="DEADLINE_EXCEEDED"
            )
        if failure is not None and failure.applied == "no":
            failure.add_note(f"Retried for {call.timeout_s:g} s.")
            return failure
        outcome = " It was not applied." if writes else ""
        return DeadlineExceeded(f"{waited}{outcome}", reason="DEADLINE_EXCEEDED")

    # --- batches ------------------------------------------------------------------------------

    def _next_batch(self) -> Batch | None:
        if self.reads and self._is_due(self.reads, ReadBatch) and (reads := self._take_reads()):
            return self._begin(ReadBatch(self._next_tag, reads))
        if self.writes and self._is_due(self.writes, WriteBatch):
            if not self._registers:
                if writes := self._take_writes():
                    return self._begin(WriteBatch(self._next_tag, writes, None, keyed=self._keyed))
            elif self._registration.client_id is None:
                self._registration.register()
            elif writes := self._take_writes():
                return self._begin(WriteBatch(self._next_tag, writes, self._registration.number()))
        return None

    def _is_due(self, waiting: Sized, kind: type[Batch]) -> bool:
        """Returns whether the next batch of a kind is to leave. A few calls wait for the many that are under
        way, or for more: a batch costs the nodes as much as dozens of its calls."""
        under_way = self._sizes(kind)
        self._enough = -(-sum(under_way) // 2)
        return len(under_way) < BATCHES_MAX and len(waiting) >= self._enough

    def _sizes(self, kind: type[Batch]) -> list[int]:
        """Returns the number of calls in each batch that counts toward `BATCHES_MAX`."""
        return [
            len(each.calls)
            for each in self._under_way.values()
            if isinstance(each, kind) and not each.is_stalled
        ]

    def _begin(self, batch: Batch) -> Batch:
        self._next_tag += 1
        self._under_way[batch.tag] = batch
        for call in batch.calls:
            call.batch = batch
        return batch

    def _end(self, batch: Batch) -> None:
        self._under_way.pop(batch.tag, None)
        if isinstance(batch, WriteBatch) and batch.number is not None:
            self._registration.ended(batch.number)
        self._due.set()

    def _share(self, waiting: Sized, kind: type[Batch]) -> int:
        """Returns how many of those that wait the next batch of a kind may have."""
        under_way = sum(self._sizes(kind))
        even = -(-(len(waiting) + under_way) // BATCHES_MAX)
        return min(BATCH_CALLS_MAX, max(SHARED_CALLS_MIN, even))

    def _take_writes(self) -> list[WriteCall]:
        taken: list[WriteCall] = []
        size_bytes = 0
        calls_max = self._share(self.writes, WriteBatch)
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
        """Reads of one consistency."""
        taken: list[ReadCall] = []
        size_bytes = 0
        calls_max = self._share(self.reads, ReadBatch)
        while self.reads and len(taken) < calls_max:
            call = self.reads[0]
            size_bytes += len(call.key)
            if taken and (call.consistency != taken[0].consistency or size_bytes > BATCH_BYTES_MAX):
                break
            self.reads.popleft()
            if not call.done.done():
                taken.append(call)
        return taken

    def _registered(self, failure: KvraftError | None) -> None:
        if failure is not None and is_retried(failure) and failure.reason != UNIMPLEMENTED:
            self._failure = lambda name, _: Unavailable(
                f"{name} was not applied: the client could not register with the cluster. {failure}",
                reason=failure.reason,
            )
        elif failure is not None:
            while self.writes:
                self.writes.popleft().fail(failure)
        self._due.set()

    def _ran(self, failure: BaseException | None) -> None:
        """Streams never end by themselves. What was cancelled begins anew; what ended them otherwise is a
        bug, of which callers must hear."""
        if not isinstance(failure, asyncio.CancelledError):
            self._give_up(lambda name, writes: broken(name, failure, writes=writes))

    # --- the stream ---------------------------------------------------------------------------

    async def _run(self) -> None:
        """Streams, one after the other, for as long as the client is open."""
        while True:
            while not (self.writes or self.reads or self._under_way):
                self._due.clear()
                await self._due.wait()
            endpoint = self._failover.endpoint
            await self._use(endpoint)
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                # gRPC took the cancellation for the end of its call.
                raise asyncio.CancelledError
            if len(self._strangers) == len(set(self._failover.addresses)) and self._failure is not None:
                self._strangers.clear()
                self._give_up(self._failure)
            if not self._leader.move():
                self._leader.leave(endpoint)
                self._failover.leave(endpoint)
                self._rounds += 1
                if self._rounds % len(self._failover.addresses) == 0:
                    await asyncio.sleep(
                        pause_s(self._rounds // len(self._failover.addresses), self._failover.rng)
                    )

    async def _use(self, endpoint: Endpoint) -> None:
        """Sends batches over one stream, until it is left or breaks."""
        self._leave = False
        self._silent_since_s = None
        self._resend = deque(self._under_way.values())
        frames = _Frames(self._next_frame)
        self._stream = endpoint.bidirectional(_PIPELINE, frames)
        try:
            await self._listen(self._stream, endpoint)
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise
            # Left, or cancelled by somebody who cancelled gRPC's own tasks.
        except grpc.aio.AioRpcError as status:
            self._failure = partial(_of_status, status, endpoint.address)
            failure = self._failure("Pipeline", True)
            if never_arrived(status, failure.reason):
                for batch in self._under_way.values():
                    batch.refused(maybe_applied=False)
            if failure.reason == UNIMPLEMENTED:
                self._strangers.add(endpoint.address)
            elif not is_retried(self._failure("Pipeline", False)):
                self._give_up(self._failure)
        finally:
            frames.is_over = True
            self._silent_since_s = None
            self._stream.cancel()
            self._due.set()
            self._sort_out()

    def _sort_out(self) -> None:
        """Keeps of what is under way, when its stream has ended, only what goes out again as it is: batches
        that may have been applied, and have a number. One that was certainly not applied is taken apart, and
        its calls wait for another: whoever gives up meanwhile is told so, and must not be sent again for the
        sake of the others. What may have been applied and has no number ends."""
        for batch in reversed(list(self._under_way.values())):  # the calls of the first are to be first again
            batch.lost()
            if not batch.maybe_applied:
                self._end(batch)
                self._requeue(batch.calls)
            elif batch.ends_in_doubt:
                for call in batch.calls:
                    call.fail(self._too_late(call, maybe_applied=True))
                self._end(batch)

    async def _next_frame(self, frames: _Frames) -> pipeline_pb2.PipelineRequest:
        while not frames.is_over:
            batch = self._resend.popleft() if self._resend else self._next_batch()
            if batch is not None and batch.tag in self._under_way:
                if self._silent_since_s is None:
                    self._silent_since_s = asyncio.get_running_loop().time()
                batch.sent()
                return batch.request(self._registration.first_unacknowledged)
            if batch is None:
                self._due.clear()
                await self._due.wait()
        raise StopAsyncIteration

    async def _listen(
        self,
        call: grpc.aio.StreamStreamCall[Message, pipeline_pb2.PipelineResponse],
        endpoint: Endpoint,
    ) -> None:
        # Not `async for`: at shutdown, the event loop would try to close gRPC's generator while it runs.
        while isinstance(response := await call.read(), pipeline_pb2.PipelineResponse):
            batch = self._under_way.get(response.tag)
            if batch is None:
                pass  # nobody waits any more
            elif response.HasField("error"):
                self._refused(batch, response.error, endpoint.address)
            elif response.interim:
                batch.is_stalled = True
                batch.answered(response, endpoint.address)
                self._due.set()
            elif (outage := self._outage(response)) is not None:
                self._refused(batch, outage, endpoint.address)
            else:
                self._rounds = 0
                self._strangers.clear()
                self._end(batch)
                self._requeue(batch.answered(response, endpoint.address))
                self._leader.heard(response.header, endpoint)
            self._silent_since_s = asyncio.get_running_loop().time() if self._under_way else None
            if self._leave or (self._leader.is_elsewhere and not self._holds_doubtful()):
                return

    def _outage(self, response: pipeline_pb2.PipelineResponse) -> pipeline_pb2.PipelineError | None:
        """Returns the error of a batch that failed only for unavailable cells, if it should be retried.

        A retry interrupts the stream, so it must not delay calls that need other cells."""
        if not response.results or not all("cell_id" in each.error.metadata for each in response.results):
            return None
        errors = [each.error for each in response.results]
        is_alone = len(self._under_way) == 1 and not (self.writes or self.reads)
        if is_alone or all(each.metadata["cell_id"] == str(self.cell_id) for each in errors):
            return max(errors, key=lambda error: error.maybe_applied)
        return None

    def _holds_doubtful(self) -> bool:
        """Returns whether something would be of unknown outcome if the stream was left."""
        return any(batch.ends_in_doubt for batch in self._under_way.values())

    def _refused(self, batch: Batch, error: pipeline_pb2.PipelineError, address: str) -> None:
        # A refusal says nothing of an earlier attempt; only an answer to the number does.
        is_open = batch.refused(maybe_applied=error.maybe_applied)
        failure: Failure = partial(_of_batch, error, address)
        is_forgotten = error.reason == "UNKNOWN_CLIENT" and isinstance(batch, WriteBatch)
        is_over = error.reason in ANSWER_GONE and (is_open or batch.ends_in_doubt)
        goes_on = (is_open and not is_forgotten) or is_retried(failure("Pipeline", batch.writes))
        if goes_on and not is_over:
            self._failure = failure
            self._leave = True
            return
        self._end(batch)
        if isinstance(batch, WriteBatch) and batch.number is not None and is_forgotten:
            self._registration.lost(batch.number)
            if is_open:
                self._forgotten(batch)
            else:
                self._requeue(batch.calls)
            return
        guilty = batch.guilty_of(error)
        for call in guilty:
            call.fail(failure(call.name, batch.writes))
        self._requeue([call for call in batch.calls if call not in guilty])

    @staticmethod
    def _forgotten(batch: WriteBatch) -> None:
        for call in batch.calls:
            call.fail(
                OutcomeUnknown(
                    f"The response to {call.name} was lost, and the client's registration has expired. "
                    "It may have been applied: read before writing again.",
                    reason="UNKNOWN_CLIENT",
                )
            )

    def _requeue(self, calls: Sequence[WriteCall | ReadCall]) -> None:
        """Puts calls that were not answered, and certainly not applied, before all others, if somebody still
        waits for them."""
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

    def _give_up(self, failure: Failure) -> None:
        """Fails every call where what answers is no kvraft node, or one that cannot serve: no use in trying
        again."""
        for batch in list(self._under_way.values()):
            for call in batch.calls:
                call.fail(_in_doubt(failure(call.name, batch.writes), maybe_applied=batch.maybe_applied))
            self._end(batch)
        for call in self.waiting:
            call.fail(failure(call.name, isinstance(call, WriteCall)))
        self.writes.clear()
        self.reads.clear()


def _in_doubt(error: KvraftError, *, maybe_applied: bool) -> KvraftError:
    """Returns the error of a call that was under way when its stream ended: "not applied" would be a
    guess."""
    if maybe_applied and error.applied == "no":
        return OutcomeUnknown(
            f"{error} The write was in flight and may have been applied: read before writing again.",
            reason=error.reason,
        )
    return error


def _closed(call: WriteCall | ReadCall) -> KvraftError:
    if isinstance(call, WriteCall) and call.batch is not None and call.batch.maybe_applied:
        return OutcomeUnknown(
            f"{call.name} was in flight when the client was closed. It may have been applied.",
            reason="CANCELLED",
        )
    return Unavailable(f"{call.name} was not sent before the client was closed.", reason="CANCELLED")


def _of_status(status: grpc.aio.AioRpcError, address: str, name: str, writes: bool) -> KvraftError:
    return error_from_status(status, call=name, writes=writes, endpoint=address)


def _of_batch(error: pipeline_pb2.PipelineError, address: str, name: str, writes: bool) -> KvraftError:
    return error_of_batch(error, call=name, writes=writes, endpoint=address)
