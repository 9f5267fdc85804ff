"""The services of a fake node behind a real gRPC server, called through a real channel."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any

import grpc.aio
import pytest
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from kvraft.rpc.admission import sending
from kvraft.rpc.admission.gate import Gate
from kvraft.v1 import (
    admin_pb2_grpc,
    client_pb2_grpc,
    cluster_pb2_grpc,
    contact_pb2_grpc,
    group_pb2_grpc,
    kv_pb2_grpc,
    lease_pb2_grpc,
    message_pb2_grpc,
    pipeline_pb2_grpc,
    session_pb2_grpc,
)
from tests.support.fakes.client_port import IDENTITY, client_port
from tests.support.fakes.fronted import node_address, reached_at
from tests.support.fakes.servers import TRANSPORTS, new_server
from tests.unit.rpc.fake_node import FakeNode
from tests.unit.rpc.whole_port import port, runner

__all__ = ["port", "runner"]

MESSAGE_BYTES_MAX = (4 << 20) + (64 << 10)
OPTIONS = [
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
]


class Failed(Exception):
    """A call ended with a status: what a client can learn from it."""

    def __init__(self, error: grpc.aio.AioRpcError) -> None:
        super().__init__(f"{error.code().name}: {error.details()}")
        self.code = error.code()
        self.message = error.details()
        self.reason = self.applied = self.field = self.retry_after_ms = None
        status = rpc_status.from_call(error)
        assert status is not None, error
        for packed in status.details:
            info = error_details_pb2.ErrorInfo()
            retry = error_details_pb2.RetryInfo()
            bad = error_details_pb2.BadRequest()
            if packed.Unpack(info):
                assert info.domain == "kvraft"
                self.reason, self.applied = info.reason, info.metadata["applied"]
            elif packed.Unpack(retry):
                self.retry_after_ms = retry.retry_delay.ToMilliseconds()
            elif packed.Unpack(bad):
                (violation,) = bad.field_violations
                self.field = violation.field
                assert violation.description == self.message


class Service:
    """A client's hand on the services, and the node behind them."""

    def __init__(
        self, runner: asyncio.Runner, node: FakeNode, channel: grpc.aio.Channel, gate: Gate, address: str
    ) -> None:
        self.runner = runner
        self.node = node
        self.channel = channel
        self.gate = gate
        self.address = address
        self.kv = kv_pb2_grpc.KvServiceStub(channel)
        self.lease = lease_pb2_grpc.LeaseServiceStub(channel)
        self.cluster = cluster_pb2_grpc.ClusterServiceStub(channel)
        self.admin = admin_pb2_grpc.AdminServiceStub(channel)
        self.contact = contact_pb2_grpc.ContactServiceStub(channel)
        self.group = group_pb2_grpc.GroupServiceStub(channel)
        self.message = message_pb2_grpc.MessageServiceStub(channel)
        self.session = session_pb2_grpc.SessionServiceStub(channel)
        self.client = client_pb2_grpc.ClientServiceStub(channel)
        self.pipeline = pipeline_pb2_grpc.PipelineServiceStub(channel)

    def call(self, method: Callable[[Any], Awaitable[Any]], request: Any) -> Any:
        """The answer, or for a stream the list of answers. Raises Failed."""

        async def call() -> Any:
            answering = method(request)
            try:
                if hasattr(answering, "__aiter__"):
                    return [response async for response in answering]
                return await answering
            except grpc.aio.AioRpcError as error:
                raise Failed(error) from None

        return self.runner.run(call())


@pytest.fixture(autouse=True)
def _own_interrupt_handler() -> Iterator[None]:
    """Keeps asyncio from installing its handler. To remove that, Python 3.11.2 formats the coroutine's
    result, which takes seconds for large responses."""
    previous = signal.signal(signal.SIGINT, partial(signal.default_int_handler))
    yield
    signal.signal(signal.SIGINT, previous)


@pytest.fixture
def reader_timeout_s() -> float:
    """Only a test of the timeout may shorten it: it also fires if the process stalls during a write."""
    return sending.READER_TIMEOUT_S


@pytest.fixture(params=TRANSPORTS)
def service(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, reader_timeout_s: float
) -> Iterator[Service]:
    monkeypatch.setattr(sending, "READER_TIMEOUT_S", reader_timeout_s)
    with asyncio.Runner() as runner:
        node = FakeNode()
        server, channel, gate, address = runner.run(_serve(node, request.param))
        yield Service(runner, node, channel, gate, address)
        runner.run(_stop(server, channel))


async def _serve(node: FakeNode, transport: str) -> tuple[grpc.aio.Server, grpc.aio.Channel, Gate, str]:
    server = new_server(transport)
    gate = client_port(server, node, log=_Log()).gate
    port = server.add_insecure_port(node_address())
    await server.start()
    address = reached_at(f"127.0.0.1:{port}")
    return server, grpc.aio.insecure_channel(address, options=OPTIONS), gate, address


async def _stop(server: grpc.aio.Server, channel: grpc.aio.Channel) -> None:
    await channel.close()
    await server.stop(None)


class _Log:
    identity = IDENTITY
    size_bytes = 64 << 20
