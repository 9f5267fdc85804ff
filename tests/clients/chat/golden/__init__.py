"""The encrypted storages of a release: `python -m tests.clients.chat.golden` records this version's.

At a release, append the checksum of its archive to tests/data/chat/SHA256SUMS. An archive holds:

    USER-DEVICE.sqlite   the storages of the devices, as `record.mjs` and the modules that it calls left them
    expo                 from 0.8.0: the database and the unsent file of an Expo app (`expo.mjs`)
    node1, media         the node whose queues have their waiting messages
    released.mjs         the release's SDK and MLS example, for the devices that are not upgraded; see NOTICES
    facts.json           the time, what the users wrote, and what each device showed offline

The scripts use only the SDK's public API. The clocks of the node and the apps are set to the recorded time.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import signal
import subprocess
import sys
import tarfile
import time
from pathlib import Path

from tests.clients.chat import build
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import Cluster
from tests.compat.upgrading import finalize_unless_served

FOLDER = build.ROOT / "tests" / "data" / "chat"
_SCRIPTS = Path(__file__).parent
_RECORDED_S = 1_735_689_600
"""The start of 2025. A dependence on the real time thus fails at once, and not when something has expired."""
_LATER_S = 3_600


def archive_of(version: str) -> Path:
    return FOLDER / version / "encrypted.tar.xz"


async def _play(script: str, directory: Path, time_s: int, *, then_restore: bool = False) -> str:
    ahead_s = str(int(time_s - time.time()))
    flags = ["--segment-bytes=1048576", f"--media-store={directory / 'media'}"]
    cluster = Cluster(directory, nodes=1, flags=flags)
    cluster.programs[1] = ["wrong_clock.py", ahead_s]
    async with cluster:
        await finalize_unless_served(cluster)
        with front(cluster.endpoints) as gateway:
            node = "node", script
            output = await asyncio.to_thread(build.run, _SCRIPTS, *node, directory, gateway.address, ahead_s)
        async with cluster.client() as client:
            backup = [part.data async for part in client.cluster.backup()] if then_restore else []
        cluster.signal(1, signal.SIGTERM)
        assert await cluster.ended(1) == 0
    if then_restore:
        _restore(cluster, b"".join(backup), ahead_s)
    return output


def _restore(cluster: Cluster, backup: bytes, ahead_s: str) -> None:
    """Replaces the node's data. It has no media store yet, which it would otherwise have to adopt."""
    data_directory, member = cluster.data_directory(1), cluster.members[1]
    (file := cluster.directory / "backup").write_bytes(backup)
    shutil.rmtree(data_directory)
    command = [sys.executable, build.ROOT / "tests" / "cluster" / "programs" / "wrong_clock.py", ahead_s]
    command += ["restore", file, "--accept-resurrection", "--node-id=1", "--cluster-name=test"]
    command += [
        f"--data-dir={data_directory}",
        f"--initial-member=1={member.client_address},{member.peer_address}",
    ]
    subprocess.run(command, check=True)
    file.unlink()


def record(directory: Path, archive: Path) -> None:
    build.example()
    build.run(_SCRIPTS, "node", "bundle.mjs", directory)
    asyncio.run(_play("before-restore.mjs", directory, _RECORDED_S - _LATER_S, then_restore=True))
    asyncio.run(_play("record.mjs", directory, _RECORDED_S))
    (directory / "node1.log").unlink()
    archive.parent.mkdir(parents=True, exist_ok=True)
    with tarfile.open(archive, "w:xz", preset=9) as opened:
        for each in sorted(directory.iterdir()):
            opened.add(each, each.name)


def check(directory: Path, archive: Path) -> str:
    """Continues the conversations with the current SDK, and returns a summary."""
    build.example()
    with tarfile.open(archive) as opened:
        opened.extractall(directory, filter="data")
    time_s = json.loads((directory / "facts.json").read_text())["time"] + _LATER_S
    return asyncio.run(_play("check.mjs", directory, time_s))
