"""Backups and restore tests on real nodes: who runs them, and what they leave behind."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from kvraft.backup import parts
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import PATIENCE_S, Cluster, eventually
from tests.unit.cli.served import run_at


async def pause_restore_test(cluster: Cluster) -> int:
    """Returns the process ID of node 1's restore test, which it stops."""
    scratch = os.fsencode(cluster.data_directory(1))
    async with asyncio.timeout(PATIENCE_S):
        while True:
            for name in filter(str.isdigit, os.listdir("/proc")):
                with suppress(OSError), open(f"/proc/{name}/cmdline", "rb") as file:  # noqa: ASYNC230
                    if b"restore.rehearsal" in (command := file.read()) and scratch in command:
                        os.kill(int(name), signal.SIGSTOP)
                        return int(name)
            await asyncio.sleep(0.01)


@pytest.mark.parametrize(
    "how",
    [pytest.param(signal.SIGTERM, marks=pytest.mark.release), signal.SIGKILL],
    ids=lambda each: each.name,
)
def test_erasure_is_incomplete_while_a_restore_test_holds_a_copy(tmp_path: Path, how: signal.Signals) -> None:
    async def story() -> None:
        cluster = Cluster(
            tmp_path / "nodes", nodes=1, flags=["--erasure-delay-ms=0", "--flush-interval-ms=100"]
        )
        async with cluster, cluster.client() as client:

            async def progress():
                return (await client.admin.erasure(erased.erasure_id))[cluster.endpoints]

            async def is_rewritten_and_backed_up() -> bool:
                return (await progress()).log_clean and cluster.log(1).count("backup created") > 1

            async def is_clean() -> bool:
                return getattr(await progress(), "is_clean", False)

            await client.sessions.register_device("eve", "phone")
            await cluster.kill(1)
            cluster.own_flags[1] = [
                f"--backup-directory={tmp_path}",
                "--backup-volume=test",
                "--backup-interval-ms=5000",
            ]
            cluster.start(1)
            test_id, scratch = await pause_restore_test(cluster), cluster.data_directory(1) / "rehearsal"
            try:
                (scratch / "state").mkdir(parents=True, exist_ok=True)
                erased = await client.admin.erase_user("eve")
                await eventually(is_rewritten_and_backed_up, "the test delays no rewrite and no backup")
                assert not await is_clean()
                cluster.signal(1, how)
                await cluster.ended(1)
                if how == signal.SIGTERM:
                    assert (scratch.exists(), str(test_id) in os.listdir("/proc")) == (False, False)
            finally:
                with suppress(ProcessLookupError):
                    os.kill(test_id, signal.SIGKILL)
            del cluster.own_flags[1]
            cluster.start(1)
            await eventually(is_clean, "the node is clean")
            assert not scratch.exists()

    asyncio.run(story())


def test_erasure_is_incomplete_while_data_replaced_by_a_restore_remains(tmp_path: Path) -> None:
    async def story() -> None:
        cluster = Cluster(tmp_path, nodes=1, flags=["--erasure-delay-ms=0", "--flush-interval-ms=100"])
        async with cluster, cluster.client() as client:

            async def is_clean() -> bool:
                return (await client.admin.erasure(erased.erasure_id))[cluster.endpoints].is_clean

            await client.sessions.register_device("eve", "phone")
            erased = await client.admin.erase_user("eve")
            await eventually(is_clean, "the node is clean")
            await cluster.kill(1)
            (replaced := cluster.data_directory(1) / "replaced-20270101T000000Z").mkdir()
            cluster.start(1)
            await client.kv.get(b"waits for the node")
            assert not await is_clean()
            await cluster.said(1, str(replaced))
            shown = await asyncio.to_thread(
                run_at, cluster.endpoints, "user", "erasure", str(erased.erasure_id)
            )
            assert (shown.exit_code, f"delete {replaced} there" in shown.stderr) == (1, True)
            await client.sessions.register_device("bob", "phone")
            words = [
                "-m",
                "kvctl",
                f"--endpoints={cluster.endpoints}",
                "user",
                "erase",
                "bob",
                "--yes",
                "--now",
            ]
            waiting = await asyncio.create_subprocess_exec(
                sys.executable, *words, "-ojson", stderr=subprocess.PIPE
            )
            try:
                assert (
                    f"delete {replaced} there"
                    in (await asyncio.wait_for(waiting.stderr.readline(), PATIENCE_S)).decode()
                )
            finally:
                replaced.rmdir()
                assert await asyncio.wait_for(waiting.wait(), PATIENCE_S) == 0
            assert await is_clean()

    asyncio.run(story())


@pytest.mark.cold_start
def test_a_restore_test_exits_when_its_node_dies(tmp_path: Path) -> None:
    os.mkfifo(endless := tmp_path / "backup")
    command = [
        sys.executable,
        "-m",
        "kvraft.restore.rehearsal",
        "--backup",
        endless,
        "",
        tmp_path / "scratch",
    ]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as test:
        try:
            assert (test.communicate(timeout=PATIENCE_S)[0], test.returncode) == (b"", 1)
        finally:
            test.kill()


def test_a_follower_supplies_the_backup_of_another_cell(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path / "cells", cells=1) as cells:
            other = await cells.start(1, nodes=3)
            await cells.add(1)
            await cells[0].kill(1)
            cells[0].own_flags[1] = [
                f"--backup-directory={tmp_path}",
                "--backup-volume=test",
                "--backup-interval-ms=5000",
            ]
            cells[0].start(1)

            async def is_from_a_follower() -> bool:
                files = sorted(tmp_path.glob("test-*Z.cells/cell-1.kvraft"))  # noqa: ASYNC240
                for path in files[1:][-1:]:  # the first backup may not know the leader
                    with path.open("rb") as file:
                        if parts.verify(file).member_id in await other.followers():
                            return True
                return False

            await eventually(is_from_a_follower, "a follower has supplied a backup")
            await cells[0].said(1, "backup loaded")

    asyncio.run(story())


def test_a_follower_writes_the_next_base_of_a_shared_archive(tmp_path: Path) -> None:
    (key := tmp_path / "key").write_bytes(bytes(32))
    flags = [f"--backup-archive-store={tmp_path}", "--backup-volume=test", f"--backup-key-file={key}"]
    flags += ["--backup-archive-interval-ms=200", "--backup-archive-keep-ms=12000"]

    async def story() -> None:
        async with Cluster(tmp_path / "nodes", flags=flags) as cluster:
            await cluster.said(min(await cluster.followers()), "archive base written")

    asyncio.run(story())
