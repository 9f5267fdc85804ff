"""A cluster keeps its lifetime policy through an upgrade and a restore, until the operator changes it."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from tests.cluster.support.harness import Cluster, restore
from tests.compat.releases import CURRENT, Tree
from tests.compat.upgrading import at_level, finalize, install_with_downtime, kvctl, select

PROGRAM = Path(__file__).with_name("lifetimes_program.py")
LEGACY = {
    "file is readable after its message": True,
    "send with history to a full queue": "QUEUE_FULL",
    "delivered after max_age": 1,
    "message after 24 crashes": "healthy",
    "redriven after the ttl": 1,
    "forwarded file is readable after deletion": False,
    "deleted forward is readable": True,
    "file is readable after deleting both": False,
}
STANDARD = {
    "file is readable after its message": False,
    "send with history to a full queue": "accepted",
    "delivered after max_age": 0,
    "message after 24 crashes": "poison",
    "redriven after the ttl": 0,
    "forwarded file is readable after deletion": True,
    "deleted forward is readable": False,
    "file is readable after deleting both": True,
}


@pytest.mark.parametrize(
    ("version", "expected"), [("0.3.0", LEGACY), pytest.param("0.4.0", STANDARD, marks=pytest.mark.release)]
)
def test_a_cluster_keeps_the_lifetimes_of_its_release(
    version: str, expected: dict, releases: dict[str, Tree], tmp_path: Path
) -> None:
    old, flags, backup = releases[version], [f"--media-store={tmp_path / 'media'}"], tmp_path / "backup"

    async def results(cluster: Cluster, tag: str, library: Tree = CURRENT) -> dict:
        return json.loads(await asyncio.to_thread(library.python, PROGRAM, cluster.endpoints, tag))

    async def scenario() -> None:
        cluster = Cluster(tmp_path / "old", nodes=1, flags=flags)
        select(cluster, old)
        async with cluster:
            await at_level([cluster], old.level)
            assert await results(cluster, "released", old) == expected
            words = (f"--endpoints={cluster.endpoints}", "backup", "create", backup)
            await asyncio.to_thread(old.python, "-m", "kvctl", *words)
            await install_with_downtime(cluster)
            await finalize(cluster)
            assert await results(cluster, "finalized") == expected

        restored, _ = await restore(backup, cluster, tmp_path / "restored", "--accept-resurrection")
        restored.flags += flags
        async with restored, restored.admin() as admin:
            await finalize(restored)
            await admin.media.adopt_store()
            redriven = (await admin.messages.redrive("stored-released", "phone")).redriven
            assert redriven == expected["redriven after the ttl"]
            assert await results(restored, "restored") == expected
            if expected == LEGACY:
                output = await kvctl(restored, "policy", "set", "standard", "--yes", "-o", "json")
                preview = json.loads(output.splitlines()[-1])  # the counts on stderr precede it
                assert (preview["expired_dead_letters"], preview["attached_files"]) == (1, 2)
                assert await results(restored, "standard") == STANDARD

    asyncio.run(scenario())
