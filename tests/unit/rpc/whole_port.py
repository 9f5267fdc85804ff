"""The whole client port over a node without a log, and what the contract says is served there."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import grpc.aio
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from kvraft.api.operations import contract
from kvraft.rpc.client_port import ClientPort
from tests.support.fakes.client_port import client_port
from tests.support.fakes.servers import TRANSPORTS, new_server
from tests.unit.rpc.fake_node import FakeNode

PATIENCE_S = 20


SERVICES = {
    service.full_name: service
    for file in (*contract(), health_pb2.DESCRIPTOR, reflection_pb2.DESCRIPTOR)
    for service in file.services_by_name.values()
}


class Port:
    """A client port over a node without a log, and a channel to it."""

    def __init__(self, port: ClientPort, channel: grpc.aio.Channel) -> None:
        self.port = port
        self.channel = channel

    async def reflected(self) -> list[str]:
        """The names of the services that reflection lists."""
        stub = reflection_pb2_grpc.ServerReflectionStub(self.channel)
        requests = iter([reflection_pb2.ServerReflectionRequest(list_services="")])
        async for answer in stub.ServerReflectionInfo(requests):
            return [service.name for service in answer.list_services_response.service]
        raise AssertionError("no answer")

    async def health(self, service: str) -> health_pb2.HealthCheckResponse:
        request = health_pb2.HealthCheckRequest(service=service)
        answer: health_pb2.HealthCheckResponse = await health_pb2_grpc.HealthStub(self.channel).Check(request)
        return answer


@pytest.fixture(scope="module")
def runner() -> Iterator[asyncio.Runner]:
    with asyncio.Runner() as runner:
        yield runner


@pytest.fixture(scope="module", params=TRANSPORTS)
def port(request: pytest.FixtureRequest, runner: asyncio.Runner) -> Iterator[Port]:
    async def start() -> tuple[grpc.aio.Server, Port]:
        server = new_server(request.param)
        served = client_port(server, FakeNode())
        number = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        return server, Port(served, grpc.aio.insecure_channel(f"127.0.0.1:{number}"))

    server, port = runner.run(start())
    yield port
    runner.run(port.channel.close())
    runner.run(server.stop(None))
