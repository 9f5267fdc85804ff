"""Real nodes with a stalled or slow disk. `tests/sim/test_progress.py` checks the time limits."""

from __future__ import annotations

import asyncio
from pathlib import Path

import grpc.aio
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from kvraft.client import AlarmKind
from tests.cluster.support.harness import Cluster, eventually, run


def controlled(directory: Path, *flags: str) -> Cluster:
    """The long timeout prevents elections on a busy machine."""
    cluster = Cluster(directory, flags=["--election-timeout-ms=2000", *flags])
    for node_id in cluster.node_ids:
        cluster.programs[node_id] = ["controlled_disk.py", str(directory / f"latency{node_id}")]
    return cluster


async def wait_for_health(address: str, status: int) -> None:
    async with asyncio.timeout(60), grpc.aio.insecure_channel(address) as channel:
        async for response in health_pb2_grpc.HealthStub(channel).Watch(health_pb2.HealthCheckRequest()):
            if response.status == status:
                return
    pytest.fail("the health stream ended")


def test_a_stalled_disk_fails_all_health_checks_without_client_traffic(tmp_path: Path) -> None:
    async def story() -> None:
        async with controlled(tmp_path) as cluster:
            stalled, other = await cluster.followers()
            address = cluster.members[stalled].client_address

            async def is_idle() -> bool:
                return all(member.version for member in (await cluster.status(stalled)).members)

            async def is_named() -> bool:
                alarms = (await cluster.status(stalled)).alarms
                return (AlarmKind.DISK_STALLED, stalled) in [(each.kind, each.member_id) for each in alarms]

            await eventually(is_idle, "all versions are recorded")
            await cluster.assert_equal_states()
            (tmp_path / f"latency{stalled}").write_text("inf")
            await eventually(is_named, "the alarm")
            await wait_for_health(address, health_pb2.HealthCheckResponse.NOT_SERVING)
            endpoints = f"--endpoints={address},{cluster.endpoints}"
            for command in (["status", "--check"], ["rolling-restart", "true"]):
                with pytest.raises(AssertionError, match=f"node {stalled} has a stalled disk"):
                    await run("kvctl", endpoints, *command)
            async with cluster.client(stalled, other) as client:
                await client.kv.put(b"key", b"value")
            (tmp_path / f"latency{stalled}").unlink()
            await wait_for_health(address, health_pb2.HealthCheckResponse.SERVING)
            await cluster.assert_equal_states()

    asyncio.run(story())


def test_a_leader_with_a_slow_disk_hands_over(tmp_path: Path) -> None:
    async def story() -> None:
        async with controlled(tmp_path) as cluster:
            slow, others = await cluster.leader(), await cluster.followers()
            (tmp_path / f"latency{slow}").write_text("1.5")  # far above the delays of a busy machine
            assert await cluster.leader(among=others) != slow

    asyncio.run(story())


def test_slow_disks_on_all_nodes_keep_the_leader_and_allow_a_failover(tmp_path: Path) -> None:
    async def story() -> None:
        async with controlled(tmp_path) as cluster:
            leader, others = await cluster.leader(), await cluster.followers()
            term = (await cluster.status(leader)).header.term
            for node_id in cluster.node_ids:
                (tmp_path / f"latency{node_id}").write_text("2.5")  # longer than the election timeout
            async with cluster.client() as client:
                await client.kv.put(b"key", b"value")
            assert (await cluster.status(leader)).header.term == term
            cluster.processes[leader].kill()
            assert await cluster.leader(among=others) in others

    asyncio.run(story())
