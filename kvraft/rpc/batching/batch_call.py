"""BatchCall: unary calls that arrive in one batch and are served independently.

Each runs in its own task and passes the gate like a plain gRPC call, so permissions, limits and errors need
no handling here.
"""

from __future__ import annotations

import asyncio
from collections import deque

from kvraft.api.errors import RequestError
from kvraft.api.reasons import UNREAD, Reason
from kvraft.rpc.admission.calls import CALL, set_deadline
from kvraft.rpc.admission.embedded_call import EmbeddedCall
from kvraft.rpc.admission.gate import CARRIED_RESPONSE_BYTES, Gate
from kvraft.rpc.admission.sending import write
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.rules import STEP_BYTES_MAX, check_not_empty
from kvraft.v1 import pipeline_pb2

RESPONSE_BYTES = 256 << 10
"""The limit for the results in one response. A single larger result is sent alone."""
CALL_BYTES = CARRIED_RESPONSE_BYTES + (5 << 10)
"""Reserved for each call: a small response or an error, and the call's task and bookkeeping."""


class _Carried(EmbeddedCall):
    """One unary call of a BatchCall. `sent` completes when its result has been written to the stream."""

    __slots__ = ("position", "sent")

    def __init__(self, position: int, call: pipeline_pb2.BatchCallRequest.Call, context: Context) -> None:
        super().__init__(context, call.request, call.trace_parent)
        self.position = position
        self.sent: asyncio.Future[None] = asyncio.get_running_loop().create_future()


async def serve(gate: Gate, request: pipeline_pb2.BatchCallRequest, context: Context) -> None:
    """Runs all calls concurrently, and streams their results as they finish. Raises RequestError."""
    check_not_empty("calls", request.calls)
    batch, count = CALL.get(), len(request.calls)
    # The request stays in memory until the last response has been read.
    if not batch.hold(request.ByteSize() + count * CALL_BYTES):
        raise RequestError.of(Reason.OVERLOADED, batch.refusal(), metadata={UNREAD: "true"})
    batch.in_flight = count
    ready: deque[_Carried] = deque()
    has_ready = asyncio.Event()

    async def run_call(method: str, call: _Carried) -> None:
        set_deadline(context.time_remaining())
        await call.run(gate.unary(method))
        ready.append(call)
        has_ready.set()
        if not call.has_failed:
            await call.sent  # the gate charges a call and its response until its task ends

    tasks: set[asyncio.Task[None]] = set()
    _end_with_this_task(tasks)
    step_bytes = 0
    for position, call in enumerate(request.calls):
        if step_bytes > STEP_BYTES_MAX:
            step_bytes = 0
            await asyncio.sleep(0)
        step_bytes += len(call.request)
        tasks.add(task := asyncio.create_task(run_call(call.method, _Carried(position, call, context))))
        task.add_done_callback(tasks.discard)
    while batch.in_flight:
        if not ready:
            has_ready.clear()
            await has_ready.wait()
        response, sent_futures = _take(ready)
        await write(context, response)
        batch.in_flight -= len(sent_futures)
        for sent in sent_futures:
            sent.set_result(None)
    gate.calls.streams.discard(batch)


def _end_with_this_task(tasks: set[asyncio.Task[None]]) -> None:
    """Cancels the unfinished tasks when gRPC ends the whole call, rather than when the handler fails. If the
    client does not read, gRPC keeps their responses until then, so they must stay charged."""

    def cancel(_: object) -> None:
        for task in tasks:
            task.cancel()

    whole = asyncio.current_task()
    assert whole is not None
    whole.add_done_callback(cancel)


def _take(ready: deque[_Carried]) -> tuple[bytes, list[asyncio.Future[None]]]:
    """Moves ready results into one encoded response. Returns it and the `sent` future of each result."""
    response, bytes_left = pipeline_pb2.BatchCallResponse(), RESPONSE_BYTES
    taken: list[asyncio.Future[None]] = []
    while ready and (not taken or len(ready[0].result) <= bytes_left):
        call = ready.popleft()
        taken.append(call.sent)
        bytes_left -= len(call.result)
        if call.has_failed:
            response.answers.add(position=call.position, status=call.result)
        else:
            response.answers.add(position=call.position, response=call.result)
        call.result = b""
    return response.SerializeToString(), taken
