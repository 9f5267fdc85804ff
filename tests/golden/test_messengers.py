"""The directories and backups of a recorded messenger open whole, and waiting effects arrive exactly once."""

from __future__ import annotations

import asyncio
import io
import subprocess
import sys
import tarfile
import time
from pathlib import Path
from typing import Any

import pytest

from tests.golden.chapters import b64
from tests.golden.messenger import ARCHIVES, HOLD_S, Messenger, facts_of, name_of
from tests.golden.test_releases import assert_consistent

RECORDED = [each for each in ARCHIVES if each.name in ("single.tar.xz", "sharded.tar.xz")]


def restore(m: Messenger, backup: Path, time_s: float) -> None:
    script = Path(__file__).parents[1] / "cluster" / "wrong_clock.py"
    for cell_id, cluster in m.cells.clusters.items():
        member = cluster.members[1]
        command = [sys.executable, script, str(int(time_s - time.time())), "restore", backup]
        command += ["--accept-resurrection", f"--cell={cell_id}", "--node-id=1", "--cluster-name=test"]
        command += [f"--data-dir={cluster.data_directory(1)}"]
        command += [f"--initial-member=1={member.client_address},{member.peer_address}"]
        subprocess.run(command, check=True)


def unpack(archive: Path, directory: Path, *names: str) -> None:
    with tarfile.open(archive) as opened:
        opened.extractall(directory, (each for each in opened if each.name.startswith(names)), filter="data")


async def assert_waiting_messages_arrived_once(m: Messenger, tag: str, near: int, far: int) -> None:
    """Checks `chapters.while_held` by what it sent, independently of the recorded responses."""
    c = m.cast(tag, near, far)
    sent = [f"waiting-{n} {b64(text)}" for n, text in enumerate(("waiting-0", "corrected", "waiting-2"))]
    ann, bob = await m.seen_by(c.ann), await m.seen_by(c.bob)
    direct = f"{c.ann} to {c.bob}"
    queues = [bob[f"queue of phone: {c.team}"], bob[f"queue of phone: {direct}"]]
    queues += [ann[f"queue of tablet: {c.team}"], ann[f"queue of tablet: {direct}"]]
    histories = [bob[f"history: {c.team}"], bob[f"history: {c.ann}"], ann[f"history: {c.bob}"]]
    for texts in (*queues, *([text for text, _ in reversed(each)] for each in histories)):
        assert [text for text in texts if text.startswith("waiting")] == sent
    async with m.cells.admin() as admin:
        await admin.media.download(f"kvraft://media/{c.ann}/picture", file := io.BytesIO(), viewer_id=c.bob)
        assert file.getvalue() == b"picture"


async def assert_whole(m: Messenger, facts: dict[str, Any]) -> None:
    for user, seen in facts["users"].items():
        assert await m.seen_by(user) == seen, user
    await assert_waiting_messages_arrived_once(m, "d", 0, 1)
    if m.is_sharded:
        await assert_waiting_messages_arrived_once(m, "e", 1, 0)
    for cluster in m.cells:
        async with cluster.admin() as admin:
            await assert_consistent(admin)


@pytest.mark.parametrize("source", ["directories", "backup"])
@pytest.mark.parametrize("archive", RECORDED, ids=name_of)
def test_users_see_what_they_saw_in_the_release(archive: Path, source: str, tmp_path: Path) -> None:
    facts, m = facts_of(archive), Messenger(tmp_path, archive.name.partition(".")[0])
    time_s = facts["time"] + 2 * HOLD_S
    unpack(archive, tmp_path, "media", "backup" if source == "backup" else "cell")
    if source == "backup":
        restore(m, tmp_path / "backup", time_s)

    async def scenario() -> None:
        async with m.running():
            await m.start(time_s)
            if m.is_sharded:
                await m.cells.add(1)  # at its new address
                await m.cells.settled()
            if source == "backup":
                assert "error" not in await m.call("Media.AdoptMediaStore", {})
            await assert_whole(m, facts)

    asyncio.run(scenario())
