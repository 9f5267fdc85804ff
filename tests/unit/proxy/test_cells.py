"""The gateway calls a cell directly only while a probe shows that it is the right one and has a leader."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from copy import deepcopy
from typing import Any

import grpc
import jwt
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from kvraft.api.shards import shard_of
from kvraft.proxy import cells
from kvraft.proxy.backend import Backend
from kvraft.proxy.callers import Service
from kvraft.proxy.cells import claimed_user
from kvraft.v1 import auth_pb2, cell_pb2, cell_pb2_grpc, message_pb2, message_pb2_grpc
from tests.cluster.support.harness import eventually

END_USER = jwt.encode({"sub": "bob"}, "k" * 32)


class Node(
    cell_pb2_grpc.CellServiceServicer, message_pb2_grpc.MessageServiceServicer, health_pb2_grpc.HealthServicer
):
    def __init__(self, cell_id: int, shard_map: cell_pb2.ShardMap) -> None:
        self.cell_id, self.shard_map, self.leader_id, self.probes = cell_id, shard_map, 1, 0
        self._name = str(cell_id)
        self.server = grpc.aio.server()
        cell_pb2_grpc.add_CellServiceServicer_to_server(self, self.server)
        message_pb2_grpc.add_MessageServiceServicer_to_server(self, self.server)
        health_pb2_grpc.add_HealthServicer_to_server(self, self.server)
        self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        shard_map.cells.add(cell_id=cell_id, state=cell_pb2.CELL_STATE_OPEN).members.add(
            client_address=self.address, peer_address=f"p{cell_id}"
        )

    async def GetShardMap(self, _request: Any, _context: Any) -> cell_pb2.GetShardMapResponse:  # noqa: N802
        self.probes += 1
        header = {"leader_id": self.leader_id}
        return cell_pb2.GetShardMapResponse(header=header, shard_map=self.shard_map, cell_id=self.cell_id)

    async def Check(self, _request: Any, _context: Any) -> health_pb2.HealthCheckResponse:  # noqa: N802
        return health_pb2.HealthCheckResponse(status="SERVING" if self.leader_id else "NOT_SERVING")

    async def GetQueue(self, _request: Any, _context: Any) -> message_pb2.GetQueueResponse:  # noqa: N802
        return message_pb2.GetQueueResponse(queue={"device_id": self._name})


class RoutedBackend:
    def __init__(self, token: str) -> None:
        self.map = cell_pb2.ShardMap(version=1, owners=[0] * 1_024)
        self.map.owners[shard_of("bob")] = 1
        self.nodes = [Node(cell_id, self.map) for cell_id in range(2)]
        self.backend, self.token = Backend(self.nodes[0].address, None, 20.0), token

    async def cell_for(self, user_id: str) -> int:
        caller = await self.backend.caller(self.token)
        response: Any = await caller.call(message_pb2.GetQueueRequest(user_id=user_id))
        return int(response.queue.device_id)

    async def routes_bob_to(self, cell_id: int) -> None:
        async def does() -> bool:
            return await self.cell_for("bob") == cell_id

        await eventually(does, f"requests go to cell {cell_id}")


@asynccontextmanager
async def serving(token: str = "") -> AsyncIterator[RoutedBackend]:
    site = RoutedBackend(token)
    async with AsyncExitStack() as stack:
        for node in site.nodes:
            await node.server.start()
            stack.push_async_callback(node.server.stop, None)
        stack.push_async_callback(site.backend.close)
        yield site


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cells, "REFRESH_S", 0.0)


@pytest.mark.parametrize("token", ["", END_USER], ids=["service", "end user"])
def test_requests_and_streams_follow_the_map(token: str) -> None:
    async def story() -> None:
        async with serving(token) as site:
            assert await site.cell_for("bob") == 0, "the first request does not wait for the map"
            await site.routes_bob_to(1)
            assert await site.cell_for("ann") == 0
            caller = await site.backend.caller(token)
            route = caller.route("bob")
            assert list(route.pool.addresses) == [site.nodes[1].address]
            assert caller.route("bob", route) is route
            site.map.owners[shard_of("bob")] = 0
            await site.routes_bob_to(0)
            assert list(caller.route("bob", route).pool.addresses) == [site.nodes[0].address]

    asyncio.run(story())


@pytest.mark.parametrize(
    "change",
    [{"leader_id": 0}, {"cell_id": 2}, {"shard_map": cell_pb2.ShardMap(cells=[{"cell_id": 0}])}],
    ids=["no leader", "another cell", "another cluster"],
)
def test_a_cell_that_fails_its_probe_is_not_used(change: dict[str, Any]) -> None:
    async def story() -> None:
        async with serving() as site:
            await site.routes_bob_to(1)
            vars(site.nodes[1]).update(change)
            await site.routes_bob_to(0)

    asyncio.run(story())


@pytest.mark.parametrize("address", ["client_address", "peer_address"])
def test_a_cluster_that_shares_one_kind_of_address_is_another_cluster(address: str) -> None:
    async def story() -> None:
        async with serving() as site:
            await site.routes_bob_to(1)
            other = site.nodes[1].shard_map = deepcopy(site.map)
            setattr(other.cells[0].members[0], address, "127.0.0.1:1")
            await site.routes_bob_to(0)

    asyncio.run(story())


def test_a_cell_that_hides_peer_addresses_is_used() -> None:
    """Nodes hide them from end users, whose tokens the gateway borrows."""

    async def story() -> None:
        async with serving() as site:
            redacted = site.nodes[1].shard_map = deepcopy(site.map)
            redacted.cells[0].members[0].peer_address = ""
            await site.routes_bob_to(1)

    asyncio.run(story())


def test_a_map_without_an_owner_for_each_shard_is_ignored() -> None:
    async def story() -> None:
        async with serving() as site:
            del site.map.owners[1:]
            await site.backend.cells.refresh(())
            assert await site.cell_for("bob") == 0

    asyncio.run(story())


def test_the_auth_writes_of_a_service_use_the_pipeline_of_cell_0(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only there do they get a request ID, with which they are retried across a failover."""
    written = []

    async def write(service: Service, _path: Any, request: Any, *_: Any) -> None:
        written.append((type(request), list(service.failover.addresses)))

    monkeypatch.setattr(Service, "_write", write)

    async def story() -> None:
        async with serving() as site:
            await site.routes_bob_to(1)
            caller = await site.backend.caller("")
            await caller.call(auth_pb2.DeleteRoleRequest(role="readers"), 1.0)
            assert written == [(auth_pb2.DeleteRoleRequest, [site.nodes[0].address])]

    asyncio.run(story())


def test_an_unreachable_cell_is_not_used() -> None:
    async def story() -> None:
        async with serving() as site:
            await site.nodes[1].server.stop(None)
            while site.nodes[0].probes < 3:
                assert await site.cell_for("bob") == 0

    asyncio.run(story())


def test_a_user_stays_with_its_cell_during_an_election() -> None:
    async def story() -> None:
        async with serving() as site:
            assert list(site.backend.cells.nodes_of_user("bob", ()).calls.addresses) == [
                site.nodes[0].address
            ]
            await site.routes_bob_to(1)
            site.nodes[1].leader_id = 0
            await site.routes_bob_to(0)
            assert list(site.backend.cells.nodes_of_user("bob", ()).calls.addresses) == [
                site.nodes[1].address
            ]

    asyncio.run(story())


def test_concurrent_refreshes_share_one_fetch_from_any_cell(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cells, "REFRESH_S", 3_600.0)
    monkeypatch.setattr(cells, "FETCH_S", 0.5)

    async def story() -> None:
        async with serving() as site:
            await site.routes_bob_to(1)
            await site.nodes[0].server.stop(None)
            site.map.version, site.map.owners[shard_of("ann")] = 2, 1
            before = site.nodes[1].probes
            await asyncio.gather(*(site.backend.cells.refresh(()) for _ in range(20)))
            assert list(site.backend.cells.nodes_of_user("ann", ()).calls.addresses) == [
                site.nodes[1].address
            ]
            assert site.nodes[1].probes == before + 1

    asyncio.run(story())


def test_of_endpoints_in_several_cells_the_lowest_is_the_default() -> None:
    async def story() -> None:
        async with serving() as site:
            await site.backend.close()
            site.backend = Backend(f"{site.nodes[1].address},{site.nodes[0].address}", None, 20.0)
            await site.backend.cells.refresh(())
            route = (await site.backend.caller("")).route(path="/kvraft.v1.ClusterService/RemoveMember")
            assert list(route.pool.addresses) == [site.nodes[0].address]
            assert (await site.cell_for("ann"), await site.cell_for("bob")) == (0, 1)
            await site.backend.close()

    asyncio.run(story())


def test_an_unsharded_cluster_is_asked_once() -> None:
    async def story() -> None:
        async with serving() as site:
            site.map.Clear()
            while not site.nodes[0].probes:
                await site.cell_for("bob")
            assert [await site.cell_for("bob") for _ in range(5)] == [0] * 5
            assert site.nodes[0].probes == 1

    asyncio.run(story())


@pytest.mark.parametrize(
    "token", ["", "a.b.c", jwt.encode({"sub": "\ud800"}, "k" * 32), jwt.encode({}, "k" * 32)]
)
def test_a_token_without_a_valid_subject_names_no_user(token: str) -> None:
    assert (claimed_user(token), claimed_user(END_USER)) == ("", "bob")
