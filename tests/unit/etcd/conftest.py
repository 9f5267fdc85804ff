"""An etcd client's hand on a cluster of one node, in the event loop of the test."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, TypeVar

import grpc.aio
import pytest
import uvloop

from kvraft.etcd.server import EtcdServer
from kvraft.etcd.v3 import election_pb2_grpc, lock_pb2_grpc, rpc_pb2_grpc
from kvraft.local.ports import free_ports
from kvraft.proxy.backend import Backend
from tests.support.fakes.client_port import MEMBERS
from tests.support.fakes.one_node import OneNode, one_node

T = TypeVar("T")
PATIENCE_S = 60.0
"""What a story may take on a busy machine."""
_OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
"""As etcd's clients have it."""
URL = "http://etcd.test:2379"


class Etcd:
    """The stubs of etcd's services, and the node behind them."""

    def __init__(self, channel: grpc.aio.Channel, served: OneNode) -> None:
        self.served = served
        self.kv = rpc_pb2_grpc.KVStub(channel)
        self.watch = rpc_pb2_grpc.WatchStub(channel)
        self.lease = rpc_pb2_grpc.LeaseStub(channel)
        self.cluster = rpc_pb2_grpc.ClusterStub(channel)
        self.maintenance = rpc_pb2_grpc.MaintenanceStub(channel)
        self.auth = rpc_pb2_grpc.AuthStub(channel)
        self.lock = lock_pb2_grpc.LockStub(channel)
        self.election = election_pb2_grpc.ElectionStub(channel)
        self.channel = channel


@asynccontextmanager
async def _etcd(timeout_s: float, addresses: int) -> AsyncIterator[Etcd]:
    (port,) = free_ports(1)
    address = f"127.0.0.1:{port}"
    async with one_node(addresses, members=MEMBERS) as served:
        server = EtcdServer(Backend(served.endpoints, None, timeout_s), [URL])
        async with (
            server.serving(address),
            grpc.aio.insecure_channel(address, options=_OPTIONS) as channel,
        ):
            yield Etcd(channel, served)


class Tell:
    """Runs a story."""

    def __call__(
        self, story: Callable[[Etcd], Awaitable[T]], timeout_s: float = 5.0, addresses: int = 1
    ) -> T:
        """`timeout_s`: what a call may take. `addresses`: at how many the node is served."""

        async def run() -> T:
            async with asyncio.timeout(PATIENCE_S), _etcd(timeout_s, addresses) as etcd:
                return await story(etcd)

        return uvloop.run(run())  # asyncio leaks a connection that arrives as its port closes


@pytest.fixture
def tell() -> Tell:
    return Tell()


async def refusal(call: Awaitable[Any]) -> tuple[str, str]:
    """The code and the text with which a call fails."""
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await call
    return raised.value.code().name, raised.value.details() or ""
