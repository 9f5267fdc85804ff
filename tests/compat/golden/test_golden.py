"""What earlier versions have written is understood for good."""

from __future__ import annotations

import asyncio
import tarfile
import time
from pathlib import Path

import pytest

from kvraft.version import __version__
from tests.cluster.support.harness import Cluster, run
from tests.compat.golden import deployment, files, frames
from tests.compat.golden.story import FLAGS, GOLDEN, answers
from tests.compat.upgrading import finalize_unless_served

VERSIONS = sorted(file.parent for file in GOLDEN.glob("*/node.tar.xz"))


@pytest.mark.parametrize("kept", VERSIONS, ids=lambda path: path.name)
def test_node_starts_from_a_golden_data_directory(kept: Path, tmp_path: Path) -> None:
    async def story() -> None:
        cluster = Cluster(tmp_path, nodes=1, flags=FLAGS)
        with tarfile.open(kept / "node.tar.xz") as archive:
            archive.extractall(tmp_path, filter="data")
            age_s = time.time() - archive.getmember("node1").mtime
        cluster.programs[1] = [
            "wrong_clock.py",
            str(-int(age_s)),
        ]  # as it was then: nothing has come to its end
        await run("kvraft", "inspect", "--check", cluster.data_directory(1))
        async with cluster, cluster.client() as client:
            await finalize_unless_served(cluster)
            assert await answers(client) == (kept / "answers.jsonl").read_text()
            await client.messages.send("ann", to="bob", text="and goes on")

    asyncio.run(story())


@pytest.mark.parametrize("kept", VERSIONS, ids=lambda path: path.name)
def test_golden_peer_frames_round_trip(kept: Path) -> None:
    said = frames.read((kept / "frames.json").read_text())
    assert {type(frame) for frame in said} == frames.AGAIN.keys()
    assert [frames.AGAIN[type(frame)](frame) for frame in said] == said


def test_the_small_files_of_each_release_keep_their_meaning(tmp_path: Path) -> None:
    files.write(tmp_path / "current")
    for folder in (*sorted(GOLDEN.glob("*/files")), tmp_path / "current"):
        files.check(folder)


def test_apply_recognizes_the_machines_of_each_release(tmp_path: Path) -> None:
    (current := tmp_path / __version__).mkdir()
    deployment.record(current / deployment.ARCHIVE)
    for number, archive in enumerate((*sorted(GOLDEN.glob(f"*/{deployment.ARCHIVE}")), *current.iterdir())):
        deployment.check(archive, tmp_path / str(number), archive.parent.name)
