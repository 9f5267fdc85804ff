"""A node that is restarted with another `cell` setting."""

from __future__ import annotations

import asyncio
import hashlib
import signal
from pathlib import Path

import pytest

from kvraft.process import exit_codes
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import Cluster, eventually

NEVER_FLUSH = "--flush-interval-ms=600000"
LOCK_FILES = ("LOCK", "lock.mdb")


def digests(directory: Path) -> dict[Path, str]:
    """Of the stored data. The lock files change whenever a process opens the directory."""
    files = (each for each in directory.rglob("*") if each.is_file() and each.name not in LOCK_FILES)
    return {each.relative_to(directory): hashlib.sha256(each.read_bytes()).hexdigest() for each in files}


async def assert_refused(cluster: Cluster, stored: int, configured: int) -> None:
    """Starts the stopped node 1 in another cell."""
    directory, logged = cluster.data_directory(1), len(cluster.log(1))
    before = digests(directory)
    flags = cluster.flags
    cluster.flags = [*(each for each in flags if not each.startswith("--cell=")), f"--cell={configured}"]
    cluster.start(1)
    cluster.flags = flags

    async def has_decided() -> bool:
        return cluster.processes[1].poll() is not None or "serving" in cluster.log(1)[logged:]

    await eventually(has_decided, "the node exits or serves")
    assert cluster.processes[1].poll() == exit_codes.DATA_DIRECTORY_REFUSED
    error = f"{directory} holds the data of cell {stored}, but `cell` is {configured}; nothing was changed"
    assert error in cluster.log(1)[logged:]
    assert digests(directory) == before


@pytest.mark.parametrize(
    "stop",
    [pytest.param(signal.SIGTERM, marks=pytest.mark.nightly), signal.SIGKILL],
    ids=["stopped", "killed"],
)
def test_a_node_of_a_sharded_cluster_refuses_another_cell(tmp_path: Path, stop: signal.Signals) -> None:
    """After the kill, only the log records that the cluster is sharded."""

    async def story() -> None:
        async with Cells(tmp_path, flags=[NEVER_FLUSH]) as cells:
            await cells.move("bob", 1)
            async with cells.client() as client:
                for user_id in ("ann", "bob"):
                    await client.sessions.register_device(user_id, "phone")
            for cluster in cells:
                cluster.signal(1, stop)
                await cluster.ended(1)
            for stored, configured in ((0, 1), (1, 0), (1, 2)):
                await assert_refused(cells[stored], stored, configured)
            for cluster in cells:
                cluster.start(1)
            async with cells.client() as client:
                for user_id in ("ann", "bob"):
                    assert len((await client.sessions.list_devices(user_id)).devices) == 1

    asyncio.run(story())


def test_a_node_of_an_unsharded_cluster_refuses_another_cell(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=1) as cluster:
            async with cluster.client() as client:
                await client.kv.put(b"key", b"value")
            cluster.signal(1, signal.SIGTERM)
            await cluster.ended(1)
            await assert_refused(cluster, 0, 1)

    asyncio.run(story())
