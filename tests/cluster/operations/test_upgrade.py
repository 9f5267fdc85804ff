"""Two versions on the same data, and the end of an upgrade; `rolling_upgrade` is the long form."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
from pathlib import Path

from kvraft.client import RefusedError
from kvraft.process import exit_codes
from tests.cluster.support.harness import Cluster, eventually


async def until_known(cluster: Cluster, node_id: int, version: int) -> None:
    """Waits until all nodes are up and know what one runs."""

    async def is_known() -> bool:
        statuses = await cluster.statuses()
        versions = {member.version for each in statuses for member in each.members if member.id == node_id}
        return len(statuses) == len(cluster.members) and versions == {f"0.{version}.0"}

    await eventually(is_known, f"node {node_id} is known to run version {version}")


async def install(cluster: Cluster, node_id: int, version: int) -> None:
    """Stops a node in order, and starts it with another program."""
    cluster.signal(node_id, signal.SIGTERM)
    assert await cluster.ended(node_id) == exit_codes.OK
    cluster.programs[node_id] = ["version.py", str(version)]
    cluster.start(node_id)
    await until_known(cluster, node_id, version)


async def reason_of_compare_and_set(cluster: Cluster, node_id: int) -> str:
    async with cluster.client(node_id) as client:
        try:
            await client.kv.compare_and_set(b"new", b"value", expected_revision=0)
        except RefusedError as refused:
            return refused.reason
    return ""


async def assert_no_way_back(cluster: Cluster, node_id: int) -> None:
    await cluster.kill(node_id)
    cluster.programs[node_id] = ["version.py", "1"]
    cluster.start(node_id)
    assert await cluster.ended(node_id) == exit_codes.FEATURE_LEVEL
    assert "start this node with the version that the other members run, kvraft 0.2.0" in cluster.log(node_id)
    cluster.programs[node_id] = ["version.py", "2"]
    cluster.start(node_id)
    assert await reason_of_compare_and_set(cluster, node_id) == ""


def test_new_features_wait_until_the_upgrade_is_finalized(tmp_path: Path) -> None:
    async def story() -> None:
        cluster = Cluster(tmp_path, nodes=1)
        cluster.programs[1] = ["version.py", "1"]
        async with cluster, cluster.client() as client:
            await until_known(cluster, 1, 1)
            await install(cluster, 1, 2)
            assert await reason_of_compare_and_set(cluster, 1) == "FEATURE_LEVEL"
            raised = await client.cluster.finalize_upgrade()
            assert (raised.previous_level, raised.feature_level) == (1, 2)
            await assert_no_way_back(cluster, 1)

    asyncio.run(story())


def test_an_old_cluster_waits_for_its_finalization(tmp_path: Path) -> None:
    """It refuses clients and expires nothing, and a rolling restart names the procedure."""

    async def story() -> None:
        cluster = Cluster(tmp_path, nodes=1)
        cluster.programs[1] = ["version.py", "7"]
        async with cluster, cluster.client() as client:
            lease = (await client.lease.grant(2)).lease
            await client.kv.put(b"kept", b"value")
            await client.kv.put(b"leased", b"value", lease_id=lease.lease_id)
            await cluster.kill(1)
            del cluster.programs[1]
            cluster.start(1)
            assert await reason_of_compare_and_set(cluster, 1) == "FEATURE_LEVEL"
            revision = (await client.cluster.status()).header.revision
            await asyncio.sleep(3)
            assert (await client.cluster.status()).header.revision == revision
            command = [
                sys.executable,
                "-m",
                "kvctl",
                "--endpoints",
                cluster.endpoints,
                "rolling-restart",
                "true",
            ]
            refused = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
            assert (refused.returncode, "Stop all nodes" in refused.stderr) == (5, True)

            await client.cluster.finalize_upgrade()
            assert (await client.kv.get(b"kept")).kv is not None

    asyncio.run(story())
