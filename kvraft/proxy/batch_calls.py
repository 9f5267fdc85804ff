"""Batches the attempts of unary calls to one node into one BatchCall.

This covers what a pipeline does not carry: pages, queues, presence, pulls, and writes with their own request
ID. A lone call is sent at once, unbatched. An attempt ends as it would have alone, so
`kvraft.client.wire.attempts` still decides about retries.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

import grpc.aio
from google.protobuf.message import Message
from google.rpc import status_pb2

from kvraft.api.limits import BATCH_CALL_MAX
from kvraft.client.wire import tracing
from kvraft.client.wire.endpoint import Endpoint, answer, failed
from kvraft.client.wire.method import Method, ResponseT, rpc
from kvraft.client.wire.status import CODES, error_of_attempt, never_arrived
from kvraft.process.tasks import cancel_and_wait
from kvraft.v1 import pipeline_pb2
from kvraft.wire.status import DETAILS_TRAILER

_BATCH_CALL = rpc(pipeline_pb2.BatchCallResponse)
LINGER_S = 0.005
"""Calls wait for the response to the previous batch, but at most this long."""
CALL_BYTES_MAX = 16 << 10
"""A larger request is sent alone, so that a full batch fits in a message."""


class _Attempt(NamedTuple):
    path: str
    request: bytes
    trace_parent: str
    timeout_s: float
    outcome: asyncio.Future[bytes]


class BatchCalls:
    """The `Sender` of one caller to one node."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._waiting: list[_Attempt] = []
        self._timer: asyncio.TimerHandle | None = None
        self._in_flight: set[asyncio.Task[None]] = set()

    async def unary(self, method: Method[ResponseT], request: Message, timeout_s: float) -> ResponseT:
        """Makes one attempt, as `Endpoint.unary` does. Raises AioRpcError."""
        if self._timer is None:
            timer = self._start_timer()
            try:
                return await self._endpoint.unary(method, request, timeout_s)
            finally:
                self._answered(timer)
        encoded = request.SerializeToString()
        if len(encoded) > CALL_BYTES_MAX:
            return await self._endpoint.unary(method, request, timeout_s)
        outcome: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._waiting.append(_Attempt(method.path, encoded, tracing.passed_on(), timeout_s, outcome))
        return method.parse(await answer(outcome, timeout_s))

    async def close(self) -> None:
        """Ends the calls in flight."""
        if self._timer is not None:
            self._timer.cancel()
        _fail(self._waiting, _lost())
        await cancel_and_wait(*self._in_flight)

    def _start_timer(self) -> asyncio.TimerHandle:
        self._timer = asyncio.get_running_loop().call_later(LINGER_S, self._flush)
        return self._timer

    def _answered(self, timer: asyncio.TimerHandle) -> None:
        """Sends the calls that waited for this response, unless the timer has already done so."""
        if timer is self._timer:
            timer.cancel()
            self._flush()

    def _flush(self) -> None:
        waiting = [each for each in self._waiting if not each.outcome.done()]
        self._waiting, self._timer = [], None
        if waiting:
            timer = self._start_timer()
            for first in range(0, len(waiting), BATCH_CALL_MAX):
                task = asyncio.create_task(self._send(waiting[first : first + BATCH_CALL_MAX], timer))
                self._in_flight.add(task)
                task.add_done_callback(self._in_flight.discard)

    async def _send(self, attempts: Sequence[_Attempt], timer: asyncio.TimerHandle) -> None:
        request = pipeline_pb2.BatchCallRequest()
        for each in attempts:
            request.calls.add(method=each.path, request=each.request, trace_parent=each.trace_parent)
        # Each attempt has its own timeout, which must expire first.
        timeout_s = max(each.timeout_s for each in attempts) + 1
        try:
            async for response in self._endpoint.stream(_BATCH_CALL, request, timeout_s):
                for result in response.answers:
                    _resolve(result, attempts[result.position].outcome)
                self._answered(timer)
        except grpc.aio.AioRpcError as status:
            # In a later failure, "not applied" describes the BatchCall, and not the calls in it.
            if never_arrived(status, error_of_attempt(status, _BATCH_CALL, self._endpoint.address).reason):
                _fail(attempts, status)
        finally:
            _fail(attempts, _lost())


def _resolve(result: pipeline_pb2.BatchCallResponse.Answer, outcome: asyncio.Future[bytes]) -> None:
    if outcome.done():
        return
    if result.HasField("response"):
        outcome.set_result(result.response)
    else:
        status = status_pb2.Status.FromString(result.status)
        outcome.set_exception(failed(CODES[status.code], status.message, (DETAILS_TRAILER, result.status)))


def _fail(attempts: Sequence[_Attempt], status: grpc.aio.AioRpcError) -> None:
    for each in attempts:
        if not each.outcome.done():
            each.outcome.set_exception(status)


def _lost() -> grpc.aio.AioRpcError:
    return failed(
        grpc.StatusCode.UNAVAILABLE, "the batch containing this request ended without a response to it"
    )
