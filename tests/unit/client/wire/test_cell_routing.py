"""Direct routing against fake nodes, which record where each write arrives."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any

import grpc
import pytest

from kvraft.api.shards import SHARDS, shard_of
from kvraft.client import Client
from kvraft.client.wire import cell_router
from kvraft.v1 import (
    cell_pb2,
    cell_pb2_grpc,
    client_pb2,
    client_pb2_grpc,
    common_pb2,
    contact_pb2,
    contact_pb2_grpc,
    pipeline_pb2,
    pipeline_pb2_grpc,
)
from tests.support.fakes.kv_server import dead_endpoint

PATIENCE_S = 20.0
HEADER = common_pb2.ResponseHeader(member_id=1, leader_id=1, term=1)


@dataclass
class Write:
    user_id: str
    blocked_id: str
    request_id: tuple[int, int, bytes]


@dataclass
class Node(
    cell_pb2_grpc.CellServiceServicer,
    client_pb2_grpc.ClientServiceServicer,
    contact_pb2_grpc.ContactServiceServicer,
    pipeline_pb2_grpc.PipelineServiceServicer,
):
    """The only node of a cell. It accepts every user's writes, as a proxying node does."""

    cell_id: int
    shard_map: cell_pb2.ShardMap
    address: str = ""
    server: Any = None
    has_cell_service: bool = True
    registers: bool = True
    map_requests: int = 0
    writes: list[Write] = field(default_factory=list)
    reads: list[str] = field(default_factory=list)
    stalled: dict[str, asyncio.Event] = field(default_factory=dict)
    """A batch with a write of such a user is answered once the event is set."""

    async def GetShardMap(self, _: Any, context: Any) -> Any:  # noqa: N802
        self.map_requests += 1
        if not self.has_cell_service:
            await context.abort(grpc.StatusCode.UNIMPLEMENTED, "unknown method")
        return cell_pb2.GetShardMapResponse(header=HEADER, shard_map=self.shard_map, cell_id=self.cell_id)

    async def RegisterClient(self, _: Any, context: Any) -> Any:  # noqa: N802
        if not self.registers:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "no leader")
        return client_pb2.RegisterClientResponse(client_id=7)

    async def ListBlockedUsers(self, request: Any, _: Any) -> Any:  # noqa: N802
        self.reads.append(request.user_id)
        return contact_pb2.ListBlockedUsersResponse(header=HEADER)

    async def Pipeline(self, requests: Any, _: Any) -> AsyncIterator[Any]:  # noqa: N802
        async for request in requests:
            number = request.writes.request_id
            blocks = [command.user_data.block_user for command in request.writes.commands]
            request_id = (number.client_id, number.sequence, number.idempotency_key)
            self.writes += [Write(each.user_id, each.blocked_id, request_id) for each in blocks]
            for each in blocks:
                if each.user_id in self.stalled:
                    await self.stalled[each.user_id].wait()
            results = [pipeline_pb2.WriteResult(revision=1) for _ in blocks]
            yield pipeline_pb2.PipelineResponse(tag=request.tag, header=HEADER, results=results)

    def has(self, blocked_id: str) -> bool:
        return any(each.blocked_id == blocked_id for each in self.writes)


@asynccontextmanager
async def cluster() -> AsyncIterator[list[Node]]:
    """Three cells, which own ann, bob and cat in this order. The nodes share one map."""
    shard_map = cell_pb2.ShardMap(version=1, owners=[0] * SHARDS)
    shard_map.owners[shard_of("bob")], shard_map.owners[shard_of("cat")] = 1, 2
    nodes = [Node(cell_id, shard_map) for cell_id in range(3)]
    async with AsyncExitStack() as stack:
        for node in nodes:
            server = node.server = grpc.aio.server()
            cell_pb2_grpc.add_CellServiceServicer_to_server(node, server)
            client_pb2_grpc.add_ClientServiceServicer_to_server(node, server)
            contact_pb2_grpc.add_ContactServiceServicer_to_server(node, server)
            pipeline_pb2_grpc.add_PipelineServiceServicer_to_server(node, server)
            node.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
            await server.start()
            stack.push_async_callback(server.stop, None)
            member = cell_pb2.CellMember(
                node_id=1, client_address=node.address, peer_address=f"p{node.cell_id}"
            )
            shard_map.cells.add(cell_id=node.cell_id, state=cell_pb2.CELL_STATE_OPEN, members=[member])
        async with asyncio.timeout(3 * PATIENCE_S):
            yield nodes


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.005)


async def write_until_at(client: Client, user_id: str, node: Node) -> None:
    """Writes until the background requests have led the client to the node."""
    before = len(node.writes)
    while len(node.writes) == before:
        await client.contacts.block(user_id, "warm-up")


async def routed(client: Client) -> None:
    """Returns once the client has the map and has probed the cells of the three users."""
    router = client._pipeline.router
    assert router is not None
    await router.wait_for_map()
    await until(lambda: router.table)
    assert router.table is not None
    for user_id in ("ann", "bob", "cat"):
        route = router.table.route_to(user_id)
        assert route is not None
        await route.wait_for_probe()


def test_writes_and_reads_go_to_the_owning_cell() -> None:
    async def run() -> None:
        async with cluster() as nodes, Client(nodes[0].address, timeout_s=PATIENCE_S) as client:
            await routed(client)
            for user_id in ("ann", "bob", "cat"):
                await client.contacts.block(user_id, "eve")
                await client.contacts.blocked(user_id)
            assert [[each.user_id for each in node.writes] for node in nodes] == [["ann"], ["bob"], ["cat"]]
            assert [node.reads for node in nodes] == [["ann"], ["bob"], ["cat"]]

    asyncio.run(run())


@pytest.mark.parametrize("case", ["disabled", "unsharded", "older server"])
def test_without_a_map_everything_goes_to_the_configured_endpoint(case: str) -> None:
    async def run() -> None:
        async with cluster() as nodes:
            nodes[0].has_cell_service = case != "older server"
            if case == "unsharded":
                nodes[0].shard_map.Clear()
            async with Client(nodes[0].address, direct_routing=case != "disabled") as client:
                for _ in range(20):
                    await client.contacts.block("bob", "eve")
                await until(lambda: case == "disabled" or nodes[0].map_requests)
            assert [len(node.writes) for node in nodes] == [20, 0, 0]
            assert nodes[0].map_requests == (case != "disabled")

    asyncio.run(run())


@pytest.mark.parametrize("case", ["dead", "another cell", "another cluster", "behind a proxy"])
def test_an_address_that_must_not_be_used_falls_back_to_the_configured_endpoint(case: str) -> None:
    async def run() -> None:
        async with cluster() as nodes:
            cells = nodes[0].shard_map.cells
            if case == "dead":
                cells[1].members[0].client_address = dead_endpoint()
            elif case == "another cell":
                cells[1].members[0].client_address = nodes[2].address
            elif case == "another cluster":
                nodes[1].shard_map = cell_pb2.ShardMap(
                    version=9, cells=[{"members": [{"peer_address": "q"}]}]
                )
            else:
                cells[0].members[0].client_address = dead_endpoint()
            async with Client(nodes[0].address, timeout_s=PATIENCE_S) as client:
                await routed(client)
                await client.contacts.block("bob", "eve")
                await client.contacts.blocked("bob")
            assert [(len(node.writes), len(node.reads)) for node in nodes] == [(1, 1), (0, 0), (0, 0)]

    asyncio.run(run())


@pytest.mark.parametrize("address", ["client_address", "peer_address"])
def test_a_cluster_that_shares_one_kind_of_address_is_another_cluster(address: str) -> None:
    async def run() -> None:
        async with cluster() as nodes, Client(nodes[0].address, timeout_s=PATIENCE_S) as client:
            other = nodes[1].shard_map = deepcopy(nodes[0].shard_map)
            setattr(other.cells[0].members[0], address, dead_endpoint())
            await routed(client)
            await client.contacts.blocked("bob")
            assert [node.reads for node in nodes] == [["bob"], [], []]

    asyncio.run(run())


def test_a_write_in_flight_keeps_its_request_id_on_the_fallback() -> None:
    async def run() -> None:
        async with cluster() as nodes, Client(nodes[0].address, timeout_s=PATIENCE_S) as client:
            await write_until_at(client, "bob", nodes[1])
            nodes[1].stalled["bob"] = asyncio.Event()
            write = asyncio.create_task(client.contacts.block("bob", "eve"))
            await until(lambda: nodes[1].has("eve"))
            await nodes[1].server.stop(None)
            await write
            assert nodes[0].writes[-1] == nodes[1].writes[-1]
            assert any(nodes[0].writes[-1].request_id)

    asyncio.run(run())


def test_a_move_to_the_owning_cell_resends_no_write() -> None:
    """A resent message would be reported as a duplicate, although nothing has failed."""

    async def run() -> None:
        async with cluster() as nodes, Client(nodes[0].address, timeout_s=PATIENCE_S) as client:
            resume = nodes[0].stalled["bob"] = asyncio.Event()
            write = asyncio.create_task(client.contacts.block("bob", "eve"))
            await until(lambda: nodes[0].has("eve"))
            await routed(client)
            resume.set()
            await write
            await client.contacts.block("bob", "later")
            assert [[each.blocked_id for each in node.writes] for node in nodes] == [["eve"], ["later"], []]

    asyncio.run(run())


def test_a_stalled_cell_does_not_delay_another_behind_the_same_endpoint() -> None:
    async def run() -> None:
        async with cluster() as nodes, Client(nodes[0].address, timeout_s=PATIENCE_S) as client:
            nodes[0].shard_map.cells[0].members[0].client_address = dead_endpoint()
            await routed(client)
            resume = nodes[0].stalled["bob"] = asyncio.Event()
            stalled = asyncio.create_task(client.contacts.block("bob", "eve"))
            await until(lambda: nodes[0].has("eve"))
            await client.contacts.block("cat", "eve")
            assert not stalled.done()
            resume.set()
            await stalled

    asyncio.run(run())


def test_a_cell_is_usable_while_cell_0_cannot_register_clients() -> None:
    async def run() -> None:
        async with cluster() as nodes, Client(nodes[1].address, timeout_s=PATIENCE_S) as client:
            nodes[1].registers = False
            await client.contacts.block("bob", "eve")
            assert len(nodes[1].writes[0].request_id[2]) == 16

    asyncio.run(run())


def test_a_new_map_does_not_let_a_write_overtake_an_earlier_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cell_router, "REFRESH_S", 0.0)

    async def run() -> None:
        async with cluster() as nodes, Client(nodes[0].address, timeout_s=PATIENCE_S) as client:
            await routed(client)
            resume = nodes[1].stalled["bob"] = asyncio.Event()
            first = asyncio.create_task(client.contacts.block("bob", "first"))
            await until(lambda: nodes[1].has("first"))
            nodes[0].shard_map.owners[shard_of("bob")] = 2
            nodes[0].shard_map.version += 1
            while not nodes[2].reads:
                await client.contacts.blocked("bob")
            later = [asyncio.create_task(client.contacts.block("bob", name)) for name in ("second", "third")]
            await asyncio.sleep(0)
            await client.contacts.block("cat", "eve")
            assert [each.blocked_id for each in nodes[2].writes] == ["eve"]
            resume.set()
            await asyncio.gather(first, *later)
            assert [each.blocked_id for each in nodes[2].writes] == ["eve", "second", "third"]

    asyncio.run(run())
