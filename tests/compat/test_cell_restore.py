"""One cell is restored from a backup that the real 0.3.0 made, once its cluster is at feature level 3."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from kvraft.machine import features
from tests.cluster.cell_admin import back_up, kvctl
from tests.cluster.cells import Cells
from tests.cluster.harness import eventually
from tests.cluster.test_cell_restore import rejoin, restore, texts, users
from tests.compat.releases import Tree
from tests.compat.test_sharded_upgrade import OLD, OLD_LEVEL
from tests.compat.test_upgrade_to_cells import upgrade

pytestmark = [pytest.mark.slow, pytest.mark.nightly]


async def at_level(cells: Cells, level: int) -> None:
    async def is_reached() -> bool:
        return [each.feature_level for cluster in cells for each in await cluster.statuses()] == [level] * 2

    await eventually(is_reached, f"both cells are at feature level {level}")


def test_a_cell_rejoins_from_a_backup_of_an_earlier_release(
    tmp_path: Path, releases: dict[str, Tree]
) -> None:
    cells, saved = Cells(tmp_path, auth=True), tmp_path / "monday"
    for cluster in cells:
        cluster.programs = {1: ["released_node.py", str(releases[OLD].path)]}

    async def story() -> None:
        async with cells[0], cells[1], cells.client() as client:
            await at_level(cells, OLD_LEVEL)
            await cells.add(1)
            ann, bob = await users(cells, 0, 1)
            await client.messages.send(ann, to=bob, text="old")
            await back_up(cells, saved)
            for cluster in cells:
                await upgrade(cluster, 1)
            await at_level(cells, OLD_LEVEL)
            assert "feature level 3" in await kvctl(cells, "cell", "rejoin", "1", exit_code=1)
            await kvctl(cells, "upgrade", "finalize")
            await at_level(cells, features.LATEST)
            await cells[1].kill(1)
            async with cells.stack:
                await restore(cells, saved, 1)
                await rejoin(cells, 1)
                await client.messages.send(ann, to=bob, text="new")
                assert await texts(client, bob) == ["old", "new"]
                await kvctl(cells, "check")

    asyncio.run(story())
