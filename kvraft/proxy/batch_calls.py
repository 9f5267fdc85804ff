"""Attempts of unary calls that wait for the same node travel as one BatchCall.

That is for all that a pipeline does not carry: pages, queues, presence, pulls, and writes with a number or a
key of their own. A lone call leaves at once, and as it is. An attempt ends as it would have alone, so what
follows a failure is decided where it always is (`kvraft.client.wire.attempts`).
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
from kvraft.client.wire.method import Method, ResponseT
from kvraft.client.wire.status import CODES, error_of_attempt, never_arrived
from kvraft.v1 import pipeline_pb2
from kvraft.wire.status import DETAILS_TRAILER

_BATCH_CALL = Method("/kvraft.v1.PipelineService/BatchCall", pipeline_pb2.BatchCallResponse.FromString)
GATHER_S = 0.005
"""Calls gather until what left before them is answered, and no longer than this."""
CALL_BYTES_MAX = 16 << 10
"""A larger request travels alone, and a whole batch fits a message."""


class _Attempt(NamedTuple):
    path: str
    request: bytes
    trace_parent: str
    timeout_s: float
    outcome: asyncio.Future[bytes]


class BatchCalls:
    """The way of one caller to one node."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._waiting: list[_Attempt] = []
        self._gathering: asyncio.TimerHandle | None = None
        self._under_way: set[asyncio.Task[None]] = set()

    async def unary(self, method: Method[ResponseT], request: Message, timeout_s: float) -> ResponseT:
        """Makes one attempt, as `Endpoint.unary` does. Raises AioRpcError."""
        if self._gathering is None:
            gathering = self._gather()
            try:
                return await self._endpoint.unary(method, request, timeout_s)
            finally:
                self._answered(gathering)
        encoded = request.SerializeToString()
        if len(encoded) > CALL_BYTES_MAX:
            return await self._endpoint.unary(method, request, timeout_s)
        outcome: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._waiting.append(_Attempt(method.path, encoded, tracing.passed_on(), timeout_s, outcome))
        return method.parse(await answer(outcome, timeout_s))

    async def close(self) -> None:
        """Ends the calls in flight."""
        if self._gathering is not None:
            self._gathering.cancel()
        _fail(self._waiting, _lost())
        for task in self._under_way:
            task.cancel()
        await asyncio.gather(*self._under_way, return_exceptions=True)

    def _gather(self) -> asyncio.TimerHandle:
        self._gathering = asyncio.get_running_loop().call_later(GATHER_S, self._leave)
        return self._gathering

    def _answered(self, gathering: asyncio.TimerHandle) -> None:
        """Lets those leave who have gathered behind something, unless they have left."""
        if gathering is self._gathering:
            gathering.cancel()
            self._leave()

    def _leave(self) -> None:
        waiting = [each for each in self._waiting if not each.outcome.done()]
        self._waiting, self._gathering = [], None
        if waiting:
            gathering = self._gather()
            for first in range(0, len(waiting), BATCH_CALL_MAX):
                task = asyncio.create_task(self._carry(waiting[first : first + BATCH_CALL_MAX], gathering))
                self._under_way.add(task)
                task.add_done_callback(self._under_way.discard)

    async def _carry(self, attempts: Sequence[_Attempt], gathering: asyncio.TimerHandle) -> None:
        request = pipeline_pb2.BatchCallRequest()
        for each in attempts:
            request.calls.add(method=each.path, request=each.request, trace_parent=each.trace_parent)
        # A little longer than any of them waits, each of which has its own end.
        timeout_s = max(each.timeout_s for each in attempts) + 1
        try:
            async for response in self._endpoint.stream(_BATCH_CALL, request, timeout_s):
                for told in response.answers:
                    _tell(told, attempts[told.position].outcome)
                self._answered(gathering)
        except grpc.aio.AioRpcError as status:
            # What ends it later says "not applied" of itself, and nothing of those that it carries.
            if never_arrived(status, error_of_attempt(status, _BATCH_CALL, self._endpoint.address).reason):
                _fail(attempts, status)
        finally:
            _fail(attempts, _lost())


def _tell(told: pipeline_pb2.BatchCallResponse.Answer, outcome: asyncio.Future[bytes]) -> None:
    if outcome.done():
        return
    if told.HasField("response"):
        outcome.set_result(told.response)
    else:
        status = status_pb2.Status.FromString(told.status)
        outcome.set_exception(failed(CODES[status.code], status.message, (DETAILS_TRAILER, told.status)))


def _fail(attempts: Sequence[_Attempt], status: grpc.aio.AioRpcError) -> None:
    for each in attempts:
        if not each.outcome.done():
            each.outcome.set_exception(status)


def _lost() -> grpc.aio.AioRpcError:
    return failed(
        grpc.StatusCode.UNAVAILABLE, "the batch containing this request ended without a response to it"
    )
