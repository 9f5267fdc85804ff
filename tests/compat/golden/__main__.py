"""Keeps what this version writes, for all later ones to read: `make golden`.

    node.tar.xz         the data directory of a node that was stopped
    answers.jsonl       what it answers about everything in it
    frames.json         what nodes say to each other
    files/              the small files in data directories and beside backups
    deployment.tar.xz   what `kvraft init` and `kvraft apply` leave on a workstation and on the machines

It also runs the `record` modules. At a release, append the checksums of the new files to SHA256SUMS,
which freezes them.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from kvraft.version import __version__
from tests.cluster.support.harness import Cluster
from tests.compat.golden import deployment, files, frames, record, record_archives, record_messenger
from tests.compat.golden.story import FLAGS, GOLDEN, answers, tell, tell_of_level_9


async def _node(directory: Path, into: Path) -> None:
    async with Cluster(directory, nodes=1, flags=FLAGS) as cluster:
        async with cluster.client() as client:
            await tell(client)
            await tell_of_level_9(client)
            (into / "answers.jsonl").write_text(await answers(client))
        cluster.signal(1, signal.SIGTERM)
        assert await cluster.ended(1) == 0
        with tarfile.open(into / "node.tar.xz", "w:xz") as archive:
            archive.add(cluster.data_directory(1), "node1")


if __name__ == "__main__":
    folder = GOLDEN / __version__
    if f" {__version__}/" in (GOLDEN / "SHA256SUMS").read_text():
        sys.exit(f"{__version__} is released: its golden data is frozen")
    record.main(GOLDEN / "clusters" / __version__)
    record_messenger.main(GOLDEN / "messengers" / __version__)
    record_archives.main(GOLDEN / "archives" / __version__)
    for module in ("record_simulation", "record_tests"):  # in their own processes, because they patch modules
        command = [sys.executable, "-m", f"tests.compat.golden.{module}", GOLDEN / "messengers" / __version__]
        subprocess.run(command, env=os.environ | {"KVRAFT_PURE_PYTHON": "1"}, check=True)
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "frames.json").write_text(frames.written())
    files.write(folder / "files")
    deployment.record(folder / deployment.ARCHIVE)
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(_node(Path(temporary), folder))
    for file in sorted(filter(Path.is_file, folder.rglob("*"))):
        print(f"{file.stat().st_size:>8,} bytes  {file.relative_to(GOLDEN.parents[2])}")
