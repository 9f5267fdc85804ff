"""The real services over a node without a log or peers, in the event loop of the test: what a client sees of
leases and keys is what the machine does, at once."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from types import MappingProxyType

import grpc.aio

from kvraft.api.addresses import MemberAddresses
from kvraft.internal.v1 import command_pb2
from tests.support.fakes.client_port import client_port
from tests.support.fakes.fronted import node_address, reached_at
from tests.support.fakes.servers import new_server
from tests.unit.rpc.fake_node import FakeNode


class OneNode:
    """The node and the addresses it is served at."""

    def __init__(self, members: Mapping[int, MemberAddresses]) -> None:
        self.node = FakeNode()
        self.members = members
        """What the node tells of the addresses of all."""
        self.servers: list[grpc.aio.Server] = []
        self.addresses: list[str] = []

    @property
    def endpoints(self) -> str:
        return ",".join(self.addresses)

    async def serve(self, address: str | None = None) -> None:
        """At one more address, or again at one of them."""
        server = new_server()
        client_port(server, self.node, members=self.members)
        if address is None:
            address = "127.0.0.1:0" if self.servers else node_address()
        served_at = reached_at(f"127.0.0.1:{server.add_insecure_port(address)}")
        if served_at not in self.addresses:
            self.addresses.append(served_at)
        self.servers.append(server)
        await server.start()

    async def expire(self, *lease_ids: int) -> None:
        """Their time is over, and the leader has found out."""
        self.node.wall_ms += 1_000_000
        command = command_pb2.Command(expire={"term": 1, "lease_ids": lease_ids})
        await self.node.write(command.SerializeToString(), grows_state=False)


@asynccontextmanager
async def one_node(
    addresses: int = 1, *, members: Mapping[int, MemberAddresses] = MappingProxyType({})
) -> AsyncIterator[OneNode]:
    """Served for as long as it is entered."""
    served = OneNode(members)
    for _ in range(addresses):
        await served.serve()
    try:
        yield served
    finally:
        for server in served.servers:
            await server.stop(None)
