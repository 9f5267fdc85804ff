"""A server that loses the response to a write, and then refuses its retry."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from collections import deque
from typing import Any

import grpc.aio
import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.v1 import client_pb2_grpc, message_pb2_grpc, pipeline_pb2_grpc
from kvraft.v1.message_pb2 import BatchSendMessagesResponse
from kvraft.v1.pipeline_pb2 import PipelineResponse
from kvraft.wire.status import code_number, to_status
from tests.clients import stream_ends
from tests.clients.driver import Driver, Refused
from tests.clients.secured import PATIENCE_S

REFUSALS = ("OVERLOADED", "NO_SPACE", "NO_LEADER", "NOT_MEMBER", "TIME_NOT_AHEAD", "LEASE_NOT_FOUND")
LOST = None
Attempt = dict[str, Any] | None
"""The fields of a command's error, or `LOST`."""
MESSAGE = {"sender_id": "ann", "user_id": "bob", "message_id": "1", "text": "hello"}


def refusal(name: str, **fields: bool) -> Attempt:
    reason = Reason[name]
    return {"code": code_number(reason), "reason": name, "message": str(RequestError.of(reason)), **fields}


class Server(stream_ends.Server, message_pb2_grpc.MessageServiceServicer):
    """Ends each attempt as its script says."""

    def __init__(self) -> None:
        self.script = deque[Attempt]()

    async def _next_error(self, context: Any) -> dict[str, Any]:
        if (error := self.script.popleft()) is LOST:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "the connection was reset")
        return error

    async def Pipeline(self, requests: Any, context: Any) -> None:
        async for request in requests:
            error = await self._next_error(context)
            response = PipelineResponse(tag=request.tag, header={}, results=[{"error": error}])
            if request.writes.tracks_attempts:
                response.results[0].error.stored = error.get("stored", False)
            else:
                response.results[0].error.ClearField("stored")
            await context.write(response)

    async def BatchSendMessages(self, _: Any, context: Any) -> BatchSendMessagesResponse:
        error = await self._next_error(context)
        if error.pop("fails_call", False):
            status = to_status(RequestError.of(Reason[error["reason"]]))
            await context.abort(status.code, status.details, status.trailing_metadata)
        return BatchSendMessagesResponse(header={}, results=[{"error": error}])


async def unknown_outcomes_stay_unknown(driver: Driver) -> None:
    """Only a stored error settles an earlier attempt. The refusal of a first attempt stays definite."""

    async def expect(applied: str, command: str, *attempts: Attempt) -> None:
        servicer.script.extend(attempts)
        with pytest.raises(Refused) as failed:
            await driver.do(command, **MESSAGE)
        assert (failed.value.reason, failed.value.applied) == (attempts[-1]["reason"], applied), attempts
        assert not servicer.script

    servicer, server = Server(), grpc.aio.server()
    client_pb2_grpc.add_ClientServiceServicer_to_server(servicer, server)
    message_pb2_grpc.add_MessageServiceServicer_to_server(servicer, server)
    pipeline_pb2_grpc.add_PipelineServiceServicer_to_server(servicer, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        await driver.do("connect", endpoints=f"127.0.0.1:{port}", timeout_s=PATIENCE_S)
        for command in ("send", "send_batch"):
            for name in REFUSALS:
                await expect("unknown", command, LOST, refusal(name))
                await expect("no", command, refusal(name))
        await expect("no", "send", LOST, refusal("QUEUE_FULL", stored=True))
        # A skipped command gets a new request ID, whose result says nothing about the old one.
        for applied, is_stored in (("unknown", False), ("no", True)):
            skipped = refusal("TOO_MUCH_WORK", stored=is_stored)
            await expect(applied, "send", LOST, skipped, refusal("QUEUE_FULL", stored=True))
        for name in ("NO_SPACE", "FORBIDDEN", "INVALID_ARGUMENT"):
            await expect("unknown", "send_batch", LOST, refusal(name, fails_call=True))
    finally:
        await server.stop(None)
