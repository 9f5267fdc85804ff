"""An aged cluster on disks of the size that the manual gives: `make year-drill`.

End users with JWTs and two devices write to groups and contacts during a slow backup, restore tests,
erasures, a member's replacement and kills. `VILLAGES` sets the size of the state, in units of about 6 MB.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.year import copies, village
from bench.year.__main__ import age
from kvraft.api.limits import DAY_MS
from kvraft.backup import parts
from kvraft.client import Client, KvraftError
from kvraft.machine.users.core import keys
from kvraft.storage.interfaces import InstalledSnapshot, LogWrite
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import FIRST_GENERATION, open_state
from tests.cluster.support.harness import Cluster, eventually, restore, run

VILLAGES, DAYS = int(os.environ.get("VILLAGES", "25")), 37
BACKUP_S, MESSAGES_PER_S, PATIENCE_S = 90, 100, 600


async def install_aged_state(cluster: Cluster, villages: int) -> int:
    """Stops the nodes, and adds the villages to their state. Returns its size."""
    rows, _ = age(DAYS, start_ms=int(1_000 * time.time()) - DAYS * DAY_MS)
    index = max(each.applied_index for each in await cluster.statuses())

    async def is_flushed() -> bool:
        return (await cluster.status(1)).flushed_index >= index

    await eventually(is_flushed, "the roles are flushed")
    await cluster.kill(*cluster.node_ids)
    with contextlib.closing(open_state(cluster.data_directory(1) / "state", FIRST_GENERATION)) as state:
        applied, merged = state.applied, dict(state.scan(b"", None)) | dict(copies.multiplied(rows, villages))
        merged[keys.AUTH] = state.get(keys.AUTH)
    metadata = copies.metadata_of(applied)
    aged = copies.store(sorted(merged.items()), cluster.directory / "aged", metadata)
    for directory in map(cluster.data_directory, cluster.node_ids):
        shutil.copytree(aged, directory / "state" / aged.name)
        with contextlib.closing(SegmentedLog.open(directory / "log")) as log:
            log.append(
                LogWrite(installed_snapshot=InstalledSnapshot(metadata=metadata, generation=int(aged.name)))
            )
    return (aged / "data.mdb").stat().st_size


@contextlib.contextmanager
def own_disk(directory: Path, size_bytes: int) -> Iterator[None]:
    moved = directory.rename(directory.with_suffix(".moved"))
    directory.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size_bytes}", "tmpfs", directory], check=True)
    try:
        shutil.copytree(moved, directory, dirs_exist_ok=True, ignore=shutil.ignore_patterns("admin.sock"))
        yield
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


async def chat(cluster: Cluster, number: int, done: asyncio.Event) -> None:
    """One end user writes to all neighbors and to the largest group. Any error fails the drill."""
    sender, group = (
        village.name(number, 0),
        village.name(number, village.USERS + len(village.GROUP_SIZES) - 1),
    )
    token, in_group = cluster.user_token(sender, device_id=village.PHONE), []
    async with cluster.client(token=token) as client:
        for count in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            to = {"to": village.name(number, 1 + count % 19)} if count % 4 else {"group": group}
            await client.messages.send(sender, **to, text="x" * 60, message_id=f"m{count}", keep_history=True)
            in_group += [f"m{count}"] * ("group" in to)
            await asyncio.sleep(VILLAGES / MESSAGES_PER_S)
        newest = (
            await client.history.messages(sender, group=group, page_size=min(1_000, len(in_group)))
        ).entries
        assert [each.message.message_id for each in newest] == in_group[::-1][:1_000]


async def back_up_slowly(admin: Client, path: Path, state_bytes: int) -> None:
    with path.open("wb") as file:
        async for chunk in admin.cluster.backup():
            file.write(chunk.data)
            await asyncio.sleep(BACKUP_S * (512 << 10) / state_bytes)


async def erase(cluster: Cluster, admin: Client, user_id: str) -> None:
    """Waits until every node reports it as clean, and searches their files."""
    await admin.sessions.register_device(user_id, "phone")
    await admin.messages.send(village.name(0, 1), to=user_id, text=f"secret of {user_id}")
    await asyncio.sleep(5)
    erasure_id = (await admin.admin.erase_user(user_id)).erasure_id

    async def is_clean() -> bool:
        await asyncio.sleep(1)
        return all(
            getattr(each, "is_clean", False) for each in (await admin.admin.erasure(erasure_id)).values()
        )

    await eventually(is_clean, "all nodes are clean", PATIENCE_S)
    command = ["grep", "-rlsF", f"secret of {user_id}", *map(cluster.data_directory, cluster.node_ids)]
    assert (await asyncio.to_thread(subprocess.run, command, capture_output=True)).stdout == b""


async def restart(cluster: Cluster, admin: Client, node_id: int, *, is_replaced: bool = False) -> None:
    index = (await cluster.status(node_id)).applied_index
    await cluster.kill(node_id)

    async def is_reseeded() -> bool:
        with contextlib.suppress(KvraftError):  # until the leader has noticed that it is down
            return bool(await admin.cluster.reseed_member(node_id))
        return False

    async def has_caught_up() -> bool:
        found = await cluster.statuses(node_id)
        return any(each.applied_index > index and not any(m.learner for m in each.members) for each in found)

    if is_replaced:
        shutil.rmtree(cluster.data_directory(node_id), ignore_errors=True)  # the mount point stays
        await eventually(is_reseeded, "the member is reseeded")
    began_s = time.monotonic()
    cluster.start(node_id)
    await eventually(has_caught_up, "the node has caught up", PATIENCE_S)
    print(f"node {node_id} was {'replaced' if is_replaced else 'back'} in {time.monotonic() - began_s:.1f} s")


@pytest.mark.needs("mount")
def test_chat_continues_through_all_background_work(tmp_path: Path) -> None:
    (key := tmp_path / "key").write_bytes(bytes(32))
    (backups := tmp_path / "backups").mkdir()
    saved, done = tmp_path / "slow.kvraft", asyncio.Event()

    async def story(disks: contextlib.ExitStack) -> None:
        async with Cluster(tmp_path / "nodes", flags=["--flush-replay-ms=0"], auth=True) as cluster:
            state_bytes = await install_aged_state(cluster, VILLAGES)
            cluster.flags = ["--erasure-delay-ms=1000"]
            cluster.flags += [
                f"--backup-directory={backups}",
                "--backup-volume=test",
                f"--backup-key-file={key}",
            ]
            cluster.flags += ["--backup-archive-interval-ms=10000"]
            for node_id in cluster.node_ids:
                disks.enter_context(own_disk(cluster.data_directory(node_id), 3 * state_bytes + (1 << 30)))
                cluster.start(node_id)
            await cluster.leader()

            def logs() -> str:
                return "".join(map(cluster.log, cluster.node_ids))

            async def is_tested() -> bool:
                return "backup loaded" in logs()

            async with cluster.admin() as admin, asyncio.TaskGroup() as tasks:
                for number in range(VILLAGES):
                    tasks.create_task(chat(cluster, number, done))
                await asyncio.gather(
                    back_up_slowly(admin, saved, state_bytes), erase(cluster, admin, "monday")
                )
                await eventually(is_tested, "a restore test has passed", PATIENCE_S)
                await restart(cluster, admin, await cluster.leader())
                erasing = tasks.create_task(erase(cluster, admin, "tuesday"))
                await asyncio.sleep(6)
                await restart(cluster, admin, (await cluster.followers())[0], is_replaced=True)
                await restart(cluster, admin, await cluster.leader())
                await erasing
                done.set()
            await cluster.assert_equal_states()
            assert [line for line in logs().splitlines() if "no-space" in line or "job-failed" in line] == []
            print(f"{state_bytes / 1e6:.0f} MB of state, {logs().count('snapshot received')} snapshots")
        with saved.open("rb") as file:
            assert parts.verify(file).row_count > 1_000 * VILLAGES
        restored, _ = await restore(saved, cluster, tmp_path / "restored", "--accept-resurrection")
        await run("kvraft", "inspect", "--check", restored.data_directory(2))

    with contextlib.ExitStack() as disks:
        asyncio.run(story(disks))
