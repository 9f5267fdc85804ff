"""`require_auth`: a node serves no data while auth is disabled."""

from __future__ import annotations

import asyncio

import pytest
from google.protobuf.message import Message

from kvraft.v1 import admin_pb2, auth_pb2, cluster_pb2, kv_pb2, pipeline_pb2
from tests.unit.rpc.auth.test_end_users import signed
from tests.unit.rpc.secured_port import secured_port

GET = kv_pb2.GetRequest(key=b"k")


@pytest.mark.parametrize(
    "request_",
    [
        GET,
        kv_pb2.PutRequest(key=b"k"),
        admin_pb2.EraseUserRequest(user_id="ann"),
        pipeline_pb2.PipelineRequest(),
        pipeline_pb2.BatchCallRequest(),
    ],
    ids=lambda each: type(each).__name__,
)
def test_require_auth_refuses_data_requests_while_auth_is_disabled(request_: Message) -> None:
    async def story() -> None:
        async with secured_port() as port:
            port.port.authority.is_required = True
            port.node.do(disable_auth={})
            for token in ("", "service", signed()):
                assert (await port.ask(token, request_)).reason == "AUTH_DISABLED"

    asyncio.run(story())


def test_status_works_and_only_an_administrator_enables_auth() -> None:
    async def story() -> None:
        async with secured_port() as port:
            port.port.authority.is_required = True
            port.node.do(disable_auth={})
            assert isinstance(await port.ask("", cluster_pb2.StatusRequest()), cluster_pb2.StatusResponse)
            for token in ("", "service", "unknown", signed()):
                assert (await port.ask(token, auth_pb2.EnableAuthRequest())).reason == "AUTH_DISABLED"
            await port.ask("admin", auth_pb2.EnableAuthRequest())
            assert isinstance(await port.ask("service", GET), kv_pb2.GetResponse)

    asyncio.run(story())
