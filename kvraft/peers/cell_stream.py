"""Both ends of `Exchange`, the stream that carries one node's proposals and reads to a node of another cell.

What either end produces in one iteration of the event loop leaves in one frame. A call on the stream has the
credentials, the handler and the outcomes of the unary call of that name. Unary calls are made while no stream
is open.

Calls are independent: each has its own deadline, and they end in any order. After a timeout or `CALLS_MAX`
unanswered calls, a stream takes no more and closes after its last one. If it breaks, its unanswered proposals
have an unknown outcome.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import AsyncIterable, Awaitable, Callable
from functools import partial
from itertools import count
from math import inf
from traceback import extract_tb
from typing import Any, Generic, TypeVar

import grpc
import grpc.aio
import structlog

from kvraft.internal.v1.cell_peer_pb2 import ExchangeRequest, ExchangeResponse
from kvraft.internal.v1.cell_peer_pb2_grpc import CellPeerServiceStub
from kvraft.peers.cell_deadlines import Deadline, Liveness, deadline
from kvraft.peers.channels import MESSAGE_BYTES_MAX
from kvraft.peers.streams import ACCEPTED, FrameQueue, read_each
from kvraft.transport.limits import STREAMS_MAX

FIELDS = {"Propose": "propose", "ProposeAll": "propose_all", "ReadRows": "read_rows"}
"""The methods that a stream carries, and their fields in a call and in a result."""
CALLS_MAX = STREAMS_MAX
"""Unanswered on one stream."""
CALL_BYTES_MAX = 32 << 10
"""A larger request is a unary call, which HTTP/2 interleaves with the stream instead of delaying it."""
FRAME_BYTES_MAX = 1 << 20
"""A larger result has a frame of its own."""
_RESULT_BYTES_MAX = MESSAGE_BYTES_MAX - 64
REOPEN_S = 2.0
"""The shortest time between two attempts to open a stream to a node."""
IDLE_S = 60.0
"""A stream without calls is closed, so that the peer port can close its connection."""

Frame = TypeVar("Frame", ExchangeRequest, ExchangeResponse)
_log = structlog.get_logger(__name__)


class _Writer(Generic[Frame]):
    """Collects calls or results until the next iteration of the event loop."""

    def __init__(self, new_frame: Callable[[], Frame]) -> None:
        self.queue: FrameQueue[Frame] = FrameQueue()
        """Closed if the peer does not read."""
        self._new_frame: Callable[[], Frame] = new_frame
        self._frames: list[Frame] = []
        self._size_bytes = 0

    def frame_for(self, size_bytes: int) -> Frame:
        """Returns the frame to which the caller must add an item of this size."""
        if not self._frames:
            asyncio.get_running_loop().call_soon(self._flush)
        if not self._frames or self._size_bytes + size_bytes > FRAME_BYTES_MAX:
            self._frames.append(self._new_frame())
            self._size_bytes = 0
        self._size_bytes += size_bytes
        return self._frames[-1]

    def _flush(self) -> None:
        frames, self._frames = self._frames, []
        if not all(map(self.queue.put, frames)):
            self.queue.close()


class _Stream:
    """The calling end. It takes calls from when the peer has accepted it until it is retired."""

    def __init__(self, stub: CellPeerServiceStub) -> None:
        self.takes_calls = False
        self._loop = asyncio.get_running_loop()
        self._writer = _Writer(ExchangeRequest)
        self._ids = count(1)
        self._calls: dict[int, tuple[asyncio.Future[Any], Deadline]] = {}
        """Unanswered, even if their callers no longer wait."""
        self._was_used = False
        self._idle = self._loop.call_later(IDLE_S, self._check_use)
        self.task = self._loop.create_task(self._run(stub), context=contextvars.Context())

    def call(
        self, field: str, request: Any, size_bytes: int, timeout_s: float, liveness: Liveness | None
    ) -> asyncio.Future[Any]:
        """Returns the response, or an `AioRpcError`."""
        call_id, outcome, self._was_used = next(self._ids), self._loop.create_future(), True
        self._writer.frame_for(size_bytes).calls.add(id=call_id, **{field: request})
        self._calls[call_id] = outcome, Deadline(timeout_s, liveness, partial(self._expire, call_id))
        self.takes_calls = len(self._calls) < CALLS_MAX
        return outcome

    async def _run(self, stub: Any) -> None:
        call, code = None, grpc.StatusCode.UNAVAILABLE
        try:
            call = stub.Exchange(self._writer.queue)
            if ACCEPTED in tuple(await call.initial_metadata()):
                self._writer.queue.bypass(call)
                self.takes_calls = True
                await read_each(call, self._on_frame)
        except grpc.aio.AioRpcError as error:
            code = error.code()
        except grpc.aio.UsageError:
            pass  # the channel was closed
        finally:
            self.takes_calls = False
            self._idle.cancel()
            self._writer.queue.close()
            if call is not None:
                call.cancel()
            for call_id in list(self._calls):
                self._end(call_id, _failure(code))

    def _on_frame(self, frame: ExchangeResponse) -> None:
        for result in frame.results:
            field = result.WhichOneof("response")
            self._end(result.id, getattr(result, field) if field else _failure(grpc.StatusCode.UNKNOWN))
        self.close_if_done()

    def _expire(self, call_id: int) -> None:
        """Retires the stream, because closing it is the only way to withdraw a request that is unread."""
        self.takes_calls = False
        self._end(call_id, _failure(grpc.StatusCode.DEADLINE_EXCEEDED))
        self.close_if_done()

    def _end(self, call_id: int, response: Any) -> None:
        if (call := self._calls.pop(call_id, None)) is not None:
            outcome, timer = call
            timer.cancel()
            if not outcome.done():
                outcome.set_result(response)

    def _check_use(self) -> None:
        if self._was_used:
            self._was_used, self._idle = False, self._loop.call_later(IDLE_S, self._check_use)
        else:
            self.takes_calls = False
            self.close_if_done()

    def close_if_done(self) -> None:
        """Closes the stream if it neither takes nor has calls."""
        if not self.takes_calls and not self._calls:
            self.task.cancel()


def _failure(code: grpc.StatusCode) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata())


class Callee:
    """A node of another cell."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self.stub = CellPeerServiceStub(channel)
        self._stream: _Stream | None = None
        self._opened_s = -inf
        self._tasks: set[asyncio.Task[None]] = set()
        """Those of all streams that have not ended."""

    @property
    def has_stream(self) -> bool:
        return self._stream is not None and self._stream.takes_calls

    async def call(
        self, method: str, request: Any, timeout_s: float, liveness: Liveness | None = None
    ) -> Any:
        """Makes one call of a unary method. Raises grpc.aio.AioRpcError."""
        if (field := FIELDS.get(method)) is not None and (size_bytes := request.ByteSize()) <= CALL_BYTES_MAX:
            if self._stream is not None and self._stream.takes_calls:
                response = await self._stream.call(field, request, size_bytes, timeout_s, liveness)
                if isinstance(response, grpc.aio.AioRpcError):
                    raise response
                return response
            self._open_if_due()
        try:
            async with deadline(timeout_s, liveness):
                return await getattr(self.stub, method)(request)
        except TimeoutError:
            raise _failure(grpc.StatusCode.DEADLINE_EXCEEDED) from None

    def _open_if_due(self) -> None:
        now_s = asyncio.get_running_loop().time()
        if now_s - self._opened_s >= REOPEN_S:
            if self._stream is not None:
                self._stream.close_if_done()  # the node may never have answered its opening
            self._stream, self._opened_s = _Stream(self.stub), now_s
            self._tasks.add(self._stream.task)
            self._stream.task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        """Fails all calls, and closes the connection."""
        for task in self._tasks:
            task.cancel()
        await self.channel.close()


async def serve(servicer: object, frames: AsyncIterable[ExchangeRequest], context: Any) -> None:
    """Passes the calls of a stream to the unary handlers of `servicer`, until the caller closes it."""
    loop, writer, tasks = asyncio.get_running_loop(), _Writer(ExchangeResponse), set[asyncio.Task[None]]()
    handlers = {field: getattr(servicer, method) for method, field in FIELDS.items()}
    running = 0

    async def answer(call: ExchangeRequest.Call) -> None:
        nonlocal running
        result, size_bytes = {}, 0
        if field := call.WhichOneof("request"):
            response = await _guarded(handlers[field](getattr(call, field), context))
            if response is not None and response.ByteSize() <= _RESULT_BYTES_MAX:
                result, size_bytes = {field: response}, response.ByteSize()
        running -= 1
        writer.frame_for(size_bytes).results.add(id=call.id, **result)

    def on_frame(frame: ExchangeRequest) -> None:
        nonlocal running
        running += len(frame.calls)
        if running > CALLS_MAX:
            writer.queue.close()
        for call in () if writer.queue.is_closed else frame.calls:
            tasks.add(task := loop.create_task(answer(call), context=contextvars.Context()))
            task.add_done_callback(tasks.discard)

    async def read() -> None:
        try:
            await read_each(frames, on_frame)
        finally:
            writer.queue.close()

    await context.send_initial_metadata((ACCEPTED,))
    reading = loop.create_task(read())
    try:
        await writer.queue.write_to(context)
    finally:
        writer.queue.close()
        for task in (reading, *tasks):
            task.cancel()
        await asyncio.gather(reading, return_exceptions=True)


async def _guarded(handling: Awaitable[Any]) -> Any:
    """Returns None if the handler has a bug, which must not fail the other calls."""
    try:
        return await handling
    except Exception as error:  # noqa: BLE001 - its text may contain user data, so it is not passed on
        frames = [f"{each.filename}:{each.lineno}" for each in extract_tb(error.__traceback__)]
        _log.error("handler failed", method="Exchange", error=type(error).__name__, frames=frames)
        return None
