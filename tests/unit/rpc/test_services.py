"""Which services the client port has, and that every stream begins with its headers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from unittest.mock import AsyncMock

import grpc
import grpc.aio
import pytest
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from grpc_reflection.v1alpha.reflection_pb2 import ServerReflectionRequest, ServerReflectionResponse

from kvraft.machine import features
from kvraft.rpc.admission.gate import Gate
from kvraft.rpc.commands.writes import Writes
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.registry import NotServedError, client_services, handlers
from tests.unit.rpc.fake_node import CLUSTER_ID, FakeNode
from tests.unit.rpc.whole_port import PATIENCE_S, SERVICES, Port

BIDIRECTIONAL = [
    method
    for service in SERVICES.values()
    for method in service.methods
    if method.client_streaming and method.server_streaming
]


def test_reflection_lists_every_api_service(runner: asyncio.Runner, port: Port) -> None:
    assert set(runner.run(port.reflected())) == set(SERVICES)


@pytest.mark.parametrize("version", ["v1", "v1alpha"])
def test_reflection_finds_every_kind_of_symbol(runner: asyncio.Runner, port: Port, version: str) -> None:
    known = ["KvService", "KvService.Put", "PutRequest", "PutRequest.key", "Compare.Relation"]
    unknown = ["KvService.Missing", "Missing.Put", ""]

    async def files() -> list[str | int]:
        call = port.channel.stream_stream(
            f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo",
            ServerReflectionRequest.SerializeToString,
            ServerReflectionResponse.FromString,
        )
        requests = (ServerReflectionRequest(file_containing_symbol=f"kvraft.v1.{x}") for x in known + unknown)
        return [
            each.error_response.error_code
            or FileDescriptorProto.FromString(each.file_descriptor_response.file_descriptor_proto[0]).name
            async for each in call(requests)
        ]

    not_found = grpc.StatusCode.NOT_FOUND.value[0]
    assert runner.run(files()) == ["kvraft/v1/kv.proto"] * len(known) + [not_found] * len(unknown)


def test_health_check_covers_every_api_service(runner: asyncio.Runner, port: Port) -> None:
    ours = [name for name in SERVICES if name.startswith("kvraft.")]
    assert "kvraft.v1.MessageService" in ours
    for serving in (True, False):
        runner.run(port.port.set_health(serving=serving))
        for name in ("", *ours):
            assert runner.run(port.health(name)).status == (1 if serving else 2)


def test_rpc_without_a_handler_fails_startup() -> None:
    writes = Writes(FakeNode(), ResponseHeaders(FakeNode(), CLUSTER_ID))
    (service,) = [each for each in client_services() if each.name == "GroupService"]
    with pytest.raises(
        NotServedError, match=r"kvraft.v1.GroupService.GetGroup has no log command and no handler"
    ):
        handlers(service, None, writes)


@pytest.mark.parametrize("method", BIDIRECTIONAL, ids=lambda method: method.full_name)
def test_a_stream_begins_with_its_headers_before_the_caller_has_sent_anything(
    runner: asyncio.Runner, port: Port, method: MethodDescriptor
) -> None:
    async def nothing() -> AsyncIterator[bytes]:
        await asyncio.Event().wait()
        yield b""

    async def headers() -> None:
        path = f"/{method.containing_service.full_name}/{method.name}"
        call = port.channel.stream_stream(path)(nothing())
        await call.initial_metadata()
        call.cancel()

    runner.run(asyncio.wait_for(headers(), PATIENCE_S))


async def _write_nothing(_: bytes, __: object) -> None:
    await asyncio.Event().wait()


async def _yield_nothing(_: bytes, __: object) -> AsyncIterator[bytes]:
    await asyncio.Event().wait()
    yield b""


@pytest.mark.parametrize("behavior", [_write_nothing, _yield_nothing])
def test_streaming_response_sends_headers_before_its_first_message(
    runner: asyncio.Runner, behavior: Callable[..., object]
) -> None:
    async def headers() -> None:
        server = grpc.aio.server(options=[("grpc.so_reuseport", 0)])
        services = Gate(
            server,
            node_refusal=lambda: None,
            level=lambda: features.LATEST,
            authenticate=AsyncMock(),
            audit=AsyncMock(),
            on_storage_error=lambda error: None,
        )
        handler = grpc.unary_stream_rpc_method_handler(behavior)
        services.add_registered_method_handlers("test.Quiet", {"Watch": handler})
        assert services.names == ["test.Quiet"]
        number = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        async with grpc.aio.insecure_channel(f"127.0.0.1:{number}") as channel:
            call = channel.unary_stream("/test.Quiet/Watch")(b"")
            await call.initial_metadata()
            call.cancel()
        await server.stop(None)

    runner.run(asyncio.wait_for(headers(), PATIENCE_S))
