"""The marker of the backup directory beside nodes of 0.8.0, and after a rollback to that release."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from tests.cluster.backups.test_locations import has_alarms, has_file
from tests.cluster.support.harness import Cluster
from tests.compat.releases import Tree


def test_an_earlier_release_may_have_the_backups_and_ignores_the_marker(
    tmp_path: Path, releases: dict[str, Tree]
) -> None:
    old, first, second = releases["0.8.0"].environment, tmp_path / "first", tmp_path / "second"
    (key := tmp_path / "key").write_bytes(bytes(32))
    for folder in (first, second):
        folder.mkdir()
    os.utime(second, (0, 0))  # like a mount point, it is older than the last backup

    async def story() -> None:
        cluster = Cluster(tmp_path / "nodes", nodes=2, flags=[f"--backup-key-file={key}"])
        cluster.variables[2] = old
        cluster.variables[1] = old | {
            "KVRAFT_BACKUP_DIRECTORY": str(first),
            "KVRAFT_BACKUP_INTERVAL_MS": "5s",
        }

        async def restart(variables: dict[str, str]) -> None:
            await cluster.kill(2)
            cluster.variables[2] = variables | {"KVRAFT_BACKUP_DIRECTORY": str(second)}
            cluster.start(2)

        async with cluster:
            await cluster.said(1, "backup created")
            await restart({"KVRAFT_STRICT_BACKUP_LOCATION": "true"})
            await has_file(second, ".test.location")
            assert "failed its check" not in cluster.log(2)

            await restart(old | {"KVRAFT_BACKUP_ARCHIVE_INTERVAL_MS": "200"})
            await cluster.leader()
            async with cluster.admin() as admin:
                await admin.cluster.transfer_leadership(2)
            await has_file(second, "*.base")
            await has_alarms(cluster, set())

    asyncio.run(story())
