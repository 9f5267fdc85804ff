"""BatchCall: unary calls that come together, and are served apart.

Each has a task of its own and enters by the gate, which cannot tell it from one that gRPC has brought. So
there is nothing here of rights, limits or errors.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, NoReturn

import grpc.aio

from kvraft.api.errors import RequestError
from kvraft.api.limits import BATCH_CALL_MAX
from kvraft.api.reasons import UNREAD, Reason
from kvraft.rpc.calls import CALL
from kvraft.rpc.context import Context
from kvraft.rpc.gate import CARRIED_ANSWER_BYTES, CarriedContext, Gate
from kvraft.rpc.rules import check_count, check_request_size
from kvraft.rpc.sending import write
from kvraft.v1 import pipeline_pb2
from kvraft.wire.status import DETAILS_TRAILER

RESPONSE_BYTES = 256 << 10
"""Of the answers in one response; a single larger one still goes, alone."""
CALL_BYTES = CARRIED_ANSWER_BYTES + (5 << 10)
"""Reserved for each call: a small response or an error, and the call's task and bookkeeping."""


class _Carried(CarriedContext):
    """One of the calls, and its `UnaryContext`."""

    __slots__ = ("_call", "_context", "answer", "has_failed", "position", "sent")

    def __init__(self, position: int, call: pipeline_pb2.BatchCallRequest.Call, context: Context) -> None:
        self._call = call
        self._context = context
        self.position = position
        self.answer = b""
        self.has_failed = False
        self.sent: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def peer(self) -> str:
        return self._context.peer()

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        return self._context.auth_context()

    def invocation_metadata(self) -> Iterable[tuple[str, str | bytes]]:
        shared, parent = self._context.invocation_metadata() or (), self._call.trace_parent
        return (*shared, ("traceparent", parent)) if parent else shared

    async def read(self) -> bytes:
        return self._call.request

    async def abort(self, _code: grpc.StatusCode, _text: str, trailers: Iterable[Any]) -> NoReturn:
        self.answer, self.has_failed = dict(trailers)[DETAILS_TRAILER], True
        raise grpc.aio.AbortError


async def serve(
    gate: Gate, request: pipeline_pb2.BatchCallRequest, context: Context, reader_timeout_s: float
) -> None:
    """Answers every call. Raises RequestError."""
    count = check_count("calls", request.calls, BATCH_CALL_MAX)
    check_request_size("calls", request)
    batch = CALL.get()
    # The request stays in memory until the last response has been read.
    if not batch.hold(request.ByteSize() + count * CALL_BYTES):
        raise RequestError.of(Reason.OVERLOADED, batch.refusal(), metadata={UNREAD: "true"})
    batch.in_flight = count
    ready: deque[_Carried] = deque()
    has_ready = asyncio.Event()

    async def answer(method: str, call: _Carried) -> None:
        with suppress(grpc.aio.AbortError):
            call.answer = await gate.unary(method)(None, call)
        ready.append(call)
        has_ready.set()
        if not call.has_failed:
            await call.sent  # a call and its answer count for as long as its task lives

    tasks = {
        asyncio.create_task(answer(call.method, _Carried(position, call, context)))
        for position, call in enumerate(request.calls)
    }
    _end_with_this_task(tasks)
    while batch.in_flight:
        if not ready:
            has_ready.clear()
            await has_ready.wait()
        response, answered = _take(ready)
        await write(context, response, reader_timeout_s)
        batch.in_flight -= len(answered)
        for sent in answered:
            sent.set_result(None)
    gate.calls.streams.discard(batch)


def _end_with_this_task(tasks: set[asyncio.Task[None]]) -> None:
    """Cancels what is left of them when gRPC lets go of the whole call, and not before: if its caller does
    not read, that is long after the handler has failed, and gRPC has their answers until then."""

    def cancel(_: object) -> None:
        for task in tasks:
            task.cancel()

    for task in tasks:
        task.add_done_callback(tasks.discard)
    whole = asyncio.current_task()
    assert whole is not None
    whole.add_done_callback(cancel)


def _take(ready: deque[_Carried]) -> tuple[bytes, list[asyncio.Future[None]]]:
    """Returns the next response, which alone has its answers from now on, and `sent` of each."""
    response, bytes_left = pipeline_pb2.BatchCallResponse(), RESPONSE_BYTES
    taken: list[asyncio.Future[None]] = []
    while ready and (not taken or len(ready[0].answer) <= bytes_left):
        call = ready.popleft()
        taken.append(call.sent)
        bytes_left -= len(call.answer)
        if call.has_failed:
            response.answers.add(position=call.position, status=call.answer)
        else:
            response.answers.add(position=call.position, response=call.answer)
        call.answer = b""
    return response.SerializeToString(), taken
