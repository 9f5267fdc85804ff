"""Scripts for Increment and Touch, with and without an owner."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import grpc.aio

from kvraft.machine.features import LATEST
from kvraft.testing import LocalCluster
from kvraft.v1 import client_pb2_grpc, cluster_pb2_grpc, pipeline_pb2_grpc
from kvraft.v1.cluster_pb2 import ROLE_FOLLOWER, ROLE_LEADER, Member, StatusResponse
from kvraft.v1.pipeline_pb2 import PipelineResponse
from tests.clients import scripts, stream_ends
from tests.clients.driver import Driver
from tests.clients.lossy_link import LossyLink
from tests.clients.secured import PATIENCE_S, connect

TTL_S = 3_600
CALLERS = 8
"""Of each counter."""
LOST_ANSWERS = 3
_RESULTS = {"increment": {"value": 1, "expire_time": {"seconds": 1}}, "touch": {}, "put": {}}
"""The Java driver warms up with a put."""


@asynccontextmanager
async def _counting(driver: Driver, key: str, owners: Sequence[str | None]) -> AsyncIterator[Callable]:
    """Increments a new counter of each owner, and checks that every sum is returned once. Yields a function
    that waits for progress."""
    sums: dict[str | None, list[int]] = {each: [] for each in owners}
    done, over = scripts.Progress(), asyncio.Event()

    async def increment(owner: str | None) -> None:
        counter = await driver.do("increment", key=key, ttl_s=TTL_S, **_of(owner))
        sums[owner].append(counter["value"])
        done[str(owner)] += 1

    async def keep_counting(owner: str | None) -> None:
        while not over.is_set():
            await increment(owner)
            await asyncio.sleep(scripts.PAUSE_S)

    async with asyncio.TaskGroup() as callers:
        for owner in CALLERS * [*owners]:
            callers.create_task(keep_counting(owner))
        yield partial(scripts.goes_on, done, *map(str, owners))
        over.set()
    for owner in owners:
        await increment(owner)  # shows any increment whose sum was never returned
        assert sorted(sums[owner]) == list(range(1, len(sums[owner]) + 1)), owner


async def counts_over_a_lossy_link(
    driver: Driver, cluster: LocalCluster, owners: Sequence[str | None] = (None, "ann"), cell_id: int = 0
) -> None:
    """An increment whose response is lost is retried, and applied once."""
    leader = await asyncio.to_thread(cluster.leader, cell_id)
    async with LossyLink(cluster.endpoint(leader)) as link:
        await connect(driver, cluster, endpoints=link.address, timeout_s=PATIENCE_S)
        async with _counting(driver, "chat/lossy", owners) as progress:
            for _ in range(LOST_ANSWERS):
                await progress()
                await link.lose_an_answer()


async def counts_while_cell_0_dies(driver: Driver, cluster: LocalCluster, owner: str) -> None:
    """The library begins in cell 0, and fails over to the cell of the owner. Cell 0 is left down."""
    endpoints = ",".join(map(cluster.endpoint, cluster.node_ids))
    await connect(driver, cluster, endpoints=endpoints, timeout_s=PATIENCE_S)
    async with _counting(driver, "chat/failover", [owner]) as progress:
        await progress()
        await asyncio.to_thread(cluster.kill, *cluster.nodes_of(0))
        await progress()


async def touches(driver: Driver, cluster: LocalCluster, owner: str = "ann") -> None:
    """A Touch returns a key with its new deadline, and finds only the key of its own owner."""
    await connect(driver, cluster)
    for arguments in (_of(owner), _of(None)):
        assert await driver.do("touch", key="chat/window", ttl_s=TTL_S, **arguments) == {}
        counter = await driver.do("increment", key="chat/window", ttl_s=TTL_S, **arguments)
        touched = await driver.do("touch", key="chat/window", ttl_s=2 * TTL_S, **arguments)
        assert touched["value"] == "1"
        assert TTL_S <= touched["expire_s"] - counter["expire_s"] < TTL_S + PATIENCE_S


def _of(owner: str | None) -> dict[str, str]:
    return {} if owner is None else {"owner": owner}


class _Node(stream_ends.Server, cluster_pb2_grpc.ClusterServiceServicer):
    """A member of a cluster that node 2 leads. It has no KvService, so it serves keys only in batches."""

    def __init__(self, node_id: int, members: list[Member]) -> None:
        """Adds itself to `members`."""
        self._members = members
        self._role = ROLE_LEADER if node_id == 2 else ROLE_FOLLOWER
        self._header = {"cluster_id": 1, "member_id": node_id, "leader_id": 2, "term": 1, "revision": 1}
        self.kinds: list[str] = []
        """Of the commands that it has received with a request ID."""
        self.server = grpc.aio.server()
        client_pb2_grpc.add_ClientServiceServicer_to_server(self, self.server)
        cluster_pb2_grpc.add_ClusterServiceServicer_to_server(self, self.server)
        pipeline_pb2_grpc.add_PipelineServiceServicer_to_server(self, self.server)
        self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        members.append(Member(id=node_id, client_address=self.address))

    async def Status(self, *_: Any) -> StatusResponse:
        return StatusResponse(
            header=self._header, role=self._role, members=self._members, feature_level=LATEST
        )

    async def Pipeline(self, requests: Any, context: Any) -> None:
        async for request in requests:
            kinds = [each.WhichOneof("command") for each in request.writes.commands]
            self.kinds += kinds if request.writes.HasField("request_id") else []
            results = [{kind: _RESULTS[kind]} for kind in kinds]
            await context.write(PipelineResponse(tag=request.tag, header=self._header, results=results))


async def batches_for_the_leader(driver: Driver) -> None:
    """Both calls travel in the Pipeline, which moves from the first endpoint to the leader."""
    members: list[Member] = []
    follower, leader = nodes = _Node(1, members), _Node(2, members)
    try:
        for node in nodes:
            await node.server.start()
        await driver.do("connect", endpoints=f"{follower.address},{leader.address}", timeout_s=PATIENCE_S)
        while "touch" not in leader.kinds:
            await driver.do("touch", key="k", ttl_s=TTL_S)
        leader.kinds.clear()
        for owner in (None, "ann"):
            await driver.do("increment", key="k", ttl_s=TTL_S, **_of(owner))
            await driver.do("touch", key="k", ttl_s=TTL_S, **_of(owner))
        assert leader.kinds == 2 * ["increment", "touch"]
    finally:
        for node in nodes:
            await node.server.stop(None)
