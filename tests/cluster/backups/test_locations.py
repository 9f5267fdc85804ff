"""Nodes whose storage for backups is missing or hangs."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from kvraft.client import AlarmKind
from tests.cluster.support.harness import Cluster, eventually

ALARMS = {AlarmKind.ARCHIVE_STALLED, AlarmKind.JOB_FAILED}


def flags_for(folder: Path) -> list[str]:
    folder.mkdir()
    (folder / ".test.location").touch()
    (key := folder.with_name("key")).write_bytes(bytes(32))
    return [f"--backup-directory={folder}", f"--backup-key-file={key}", "--backup-archive-interval-ms=200"]


async def has_alarms(cluster: Cluster, expected: set[AlarmKind]) -> None:
    async def has_them() -> bool:
        found = [{each.kind for each in (await cluster.status(n)).alarms} & ALARMS for n in cluster.node_ids]
        return all(each == expected for each in found)

    await eventually(has_them, f"every node has the alarms {expected}")


async def has_file(folder: Path, pattern: str) -> None:
    async def has_it() -> bool:
        return any(folder.rglob(pattern))  # noqa: ASYNC240

    await eventually(has_it, f"there is a file {pattern}")


def test_a_directory_in_place_of_the_volume_raises_the_alarms(tmp_path: Path) -> None:
    folder, volume = tmp_path / "backups", tmp_path / "volume"
    flags = flags_for(folder)

    async def story() -> None:
        async with Cluster(tmp_path / "nodes", nodes=1, flags=flags) as cluster:
            await has_file(folder, "*.base")
            await cluster.kill(1)
            folder.rename(volume)
            folder.mkdir()
            cluster.start(1)
            await cluster.leader()
            async with cluster.client() as client:
                await client.kv.put(b"key", b"value")
            await has_alarms(cluster, ALARMS)
            await cluster.said(1, f"{folder} is not marked for backups")
            assert os.listdir(folder) == []

            (folder / ".test.location").touch()
            await has_file(folder, "*.base")
            await has_alarms(cluster, set())

    asyncio.run(story())


def test_a_node_serves_and_stops_while_its_backup_directory_hangs(tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    flags = [*flags_for(folder), "--backup-interval-ms=5000"]
    os.mkfifo(fifo := folder / "test-erasures.jsonl")
    writers = []

    async def is_read() -> bool:
        try:
            writers.append(os.open(fifo, os.O_WRONLY | os.O_NONBLOCK))  # the node's read never ends
        except OSError:
            return False
        return True

    async def story() -> None:
        async with Cluster(tmp_path / "nodes", nodes=1, flags=flags) as cluster, cluster.client() as client:
            await eventually(is_read, "the node reads the erasure list")
            await client.kv.put(b"key", b"value")
            cluster.processes[1].terminate()
            assert await cluster.ended(1) == 0
            os.close(writers[0])

    asyncio.run(story())
