"""A cluster that makes its backups by itself."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from pathlib import Path

from kvraft.backup.schedule import DONE
from kvraft.client import Client, Erasure, LeaseNotFound
from tests.cluster.support.harness import Cluster, eventually, restore, run


def _files(folder: Path) -> list[Path]:
    return sorted(folder.glob("test-*Z.kvraft"))


def test_scheduled_backups_survive_node_failures_and_are_restorable(tmp_path: Path) -> None:
    folder, moved, key = tmp_path / "backups", tmp_path / "moved", tmp_path / "key"
    folder.mkdir()
    (folder / "test-20200101T000000Z.kvraft.part").touch()  # of a node that was killed
    key.write_bytes(bytes(range(32)))
    flags = (
        f"--backup-directory={folder}",
        "--backup-volume=test",
        "--backup-interval-ms=5000",
        "--backup-keep=last=2",
        f"--backup-key-file={key}",
        f"--backup-command=cp --target-directory {moved}",
    )

    async def story() -> None:
        cluster = Cluster(tmp_path / "old", flags=flags)
        async with cluster, cluster.client() as client:

            async def says(text: str) -> None:
                async def is_said() -> bool:
                    return any(text in cluster.log(node_id) for node_id in cluster.node_ids)

                await eventually(is_said, text)

            await client.kv.put(b"key", b"value")
            for user_id in ("ann", "eve"):
                await client.sessions.register_device(user_id, "phone")
            await says("backup_command cp failed with exit code 1")  # there is no such directory
            moved.mkdir()
            await says("backup loaded")
            await _more(folder, 1)
            await eventually(partial(_is_seen, client), "the lease that tells when it was")
            assert len(list(folder.glob("*.part"))) == 0
            erased = await client.admin.erase_user("eve")
            await cluster.kill((await cluster.followers())[0])
            await _more(folder, 2)
            assert len(_files(folder)) <= 3, "old ones go"
            await _tells_until_when(client, erased.erasure_id)

            async def is_noted() -> bool:
                lines = (folder / "test-erasures.jsonl").read_text().splitlines()
                return [json.loads(line)["revision"] for line in lines] == [erased.erasure_id]

            await eventually(is_noted, "the erasure is noted beside the backups")
            await cluster.kill(*cluster.node_ids)

        saved = sorted(moved.iterdir())[0]
        new, text = await restore(
            saved,
            cluster,
            tmp_path / "new",
            f"--encryption-key={key}",
            f"--erasures={folder / 'test-erasures.jsonl'}",
        )
        assert "Users erased again: 1" in text
        new.start(2)
        async with new.client(2) as restored:
            assert (await restored.kv.get(b"key")).kv is not None
        await new.kill(2)

    asyncio.run(story())


async def _is_seen(client: Client) -> bool:
    try:
        return (await client.lease.get(DONE)).lease.remaining_s > 0
    except LeaseNotFound:
        return False


async def _more(folder: Path, count: int) -> None:
    """Waits for so many new backups, one after the other; the last one is sound."""
    for _ in range(count):
        last = max(_files(folder), default=folder)

        async def is_there(last: Path = last) -> bool:
            return max(_files(folder), default=folder) > last

        await eventually(is_there, "a backup")
    await run("kvctl", "backup", "verify", _files(folder)[-1], f"--encryption-key={folder.parent / 'key'}")


async def _tells_until_when(client: Client, erasure_id: int) -> None:
    answers = (await client.admin.erasure(erasure_id)).values()
    told = [each.backups_until for each in answers if isinstance(each, Erasure)]
    assert len(told) == 2
    assert all(told)
