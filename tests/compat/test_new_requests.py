"""Requests that the last release does not know. It must not carry them out in part."""

from __future__ import annotations

import asyncio
from pathlib import Path

import grpc
import pytest

from kvraft.client import FailedPrecondition, KvraftError, NotFound
from kvraft.v1 import group_pb2, group_pb2_grpc
from tests.cluster.support.fronts import bearer
from tests.cluster.support.harness import PATIENCE_S, Cluster
from tests.compat.deployment import Deployment
from tests.compat.releases import CURRENT, Tree
from tests.compat.upgrading import at_level, finalize, install, kvctl, select

pytestmark = pytest.mark.needs("releases")


async def create_channel(cluster: Cluster, *member_ids: str) -> group_pb2.Group:
    """Creates Ann's channel as a generated client does."""
    request = group_pb2.CreateGroupRequest(
        group={"group_id": "news", "broadcast": True}, owner_id="ann", member_ids=member_ids
    )
    async with grpc.aio.insecure_channel(cluster.endpoints) as channel:
        stub = group_pb2_grpc.GroupServiceStub(channel)
        response: group_pb2.CreateGroupResponse = await stub.CreateGroup(request, timeout=PATIENCE_S)
    return response.group


def test_no_request_for_a_channel_suits_both_releases(tmp_path: Path, last: Tree) -> None:
    """The last release would create a group, whose members see each other."""

    async def story() -> None:
        cluster = Cluster(tmp_path, nodes=1)
        select(cluster, last)
        async with cluster, cluster.client() as client:
            await at_level([cluster], last.level)
            for user_id in ("ann", "bob"):
                await client.sessions.register_device(user_id, "phone")
            with pytest.raises(grpc.aio.AioRpcError, match="INVALID_ARGUMENT"):
                await create_channel(cluster, "bob", "ann")
            with pytest.raises(FailedPrecondition, match=r"^a channel needs feature level 9"):
                await client.groups.create("news", "ann", member_ids=["bob"], broadcast=True)
            with pytest.raises(NotFound):
                await client.groups.get("news")

            await install(cluster, 1)
            with pytest.raises(grpc.aio.AioRpcError, match="feature level 9"):
                await create_channel(cluster, "bob", "ann")
            await finalize(cluster)
            for member_ids in (["bob"], ["ann", "ann"]):
                with pytest.raises(grpc.aio.AioRpcError, match="INVALID_ARGUMENT"):
                    await create_channel(cluster, *member_ids)
            created = await create_channel(cluster, "bob", "ann")
            assert (created.broadcast, created.member_count) == (True, 2)

    asyncio.run(story())


def test_new_commands_of_kvctl_ask_for_the_upgrade(tmp_path: Path, last: Tree) -> None:
    async def story() -> None:
        cluster = Cluster(tmp_path, nodes=1)
        select(cluster, last)
        async with cluster:
            await at_level([cluster], last.level)
            for command in ("incr visits", "touch visits --ttl 1m", "group create news ann --broadcast"):
                assert "kvctl upgrade" in await kvctl(cluster, *command.split(), exit_code=1)
            async with cluster.client() as client:
                with pytest.raises(KvraftError, match="Upgrade the cluster"):
                    await client.contacts.find_users(["ann"])

    asyncio.run(story())


def test_a_gateway_sends_no_bounded_purge_to_the_last_release(tmp_path: Path, last: Tree) -> None:
    """The last release would purge the whole queue."""

    async def story() -> None:
        cells = Deployment(tmp_path, last, cells=1, is_secured=True)
        async with cells, cells[0].client() as client:
            await client.sessions.register_device("ann", "phone")
            await client.messages.send("bob", to="ann", text="later")
            path = "/v1/users/ann/devices/phone/queue:purge"
            with cells.gateway(CURRENT) as gateway:
                for token in (cells[0].auth.service_token_file.read_text(), cells[0].user_token("ann")):
                    answer = await asyncio.to_thread(
                        gateway.ask, "POST", path, {"beforeSeq": 1}, bearer(token)
                    )
                    assert b"FEATURE_LEVEL" in answer.body
            assert (await client.messages.queue("ann", "phone")).queue.live == 1

    asyncio.run(story())
