"""A server that ends a Pipeline stream with `applied: no`, as gateways of earlier releases do on shutdown."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from typing import Any

import grpc.aio
import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import UNREAD, Reason
from kvraft.v1 import client_pb2, client_pb2_grpc, pipeline_pb2_grpc
from kvraft.wire.status import to_status
from tests.clients.driver import Driver, Refused
from tests.clients.scripts import refused
from tests.clients.secured import PATIENCE_S


class Server(client_pb2_grpc.ClientServiceServicer, pipeline_pb2_grpc.PipelineServiceServicer):
    """Ends one stream with `reason` after reading a batch, and refuses all others unread."""

    reason: Reason | None = None

    async def RegisterClient(self, *_: Any) -> client_pb2.RegisterClientResponse:
        return client_pb2.RegisterClientResponse(client_id=1)

    async def UnregisterClient(self, *_: Any) -> client_pb2.UnregisterClientResponse:
        return client_pb2.UnregisterClientResponse()

    async def Pipeline(self, _: Any, context: Any) -> None:
        error = RequestError(Reason.CREDENTIALS_INVALID, "expired", metadata={UNREAD: "true"})
        if await context.read() is not grpc.aio.EOF and self.reason is not None:
            error, self.reason = RequestError(self.reason, "ended"), None
        status = to_status(error)
        await context.abort(status.code, status.details, status.trailing_metadata)


async def writes_in_flight_are_unknown(driver: Driver) -> None:
    """The status of a stream says nothing about its writes, unless the stream was never read."""
    servicer, server = Server(), grpc.aio.server()
    client_pb2_grpc.add_ClientServiceServicer_to_server(servicer, server)
    pipeline_pb2_grpc.add_PipelineServiceServicer_to_server(servicer, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        await driver.do("connect", endpoints=f"127.0.0.1:{port}", timeout_s=PATIENCE_S)
        await refused(driver.do("put", key="k", value=""), "CREDENTIALS_INVALID", "no")
        for name in ("SHUTTING_DOWN", "SESSION_REVOKED", "FORBIDDEN", "INVALID_ARGUMENT"):
            servicer.reason = Reason[name]
            with pytest.raises(Refused) as failed:
                await driver.do("put", key="k", value="")
            assert failed.value.applied == "unknown", name
    finally:
        await server.stop(None)
