"""One cell is restored from a backup that a real release made, after its cluster was upgraded."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from kvraft.machine import features
from tests.cluster.backups.test_cell_restore import rejoin, restore, texts, users
from tests.cluster.support.cell_admin import back_up, kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually
from tests.compat.releases import Tree, since
from tests.compat.test_upgrade_to_cells import upgrade


async def at_level(cells: Cells, level: int) -> None:
    async def is_reached() -> bool:
        return [each.feature_level for cluster in cells for each in await cluster.statuses()] == [level] * 2

    await eventually(is_reached, f"both cells are at feature level {level}")


async def assert_old_nodes_cannot_rejoin(cells: Cells, old: Tree) -> None:
    """They would drop the sender's copy of every message from another cell."""

    async def restart(variables: dict, level: int) -> None:
        async def is_recorded() -> bool:
            return [each.members[0].feature_level_max for each in await cells[1].statuses()] == [level]

        await cells[1].kill(1)
        cells[1].variables = variables
        cells[1].start(1)
        await eventually(is_recorded, "the cell has recorded its node's version")

    await restart({1: old.environment}, old.level)
    assert "do not all support feature level" in await kvctl(cells, "cell", "rejoin", "1", exit_code=1)
    await restart({}, features.LATEST)


@pytest.mark.parametrize("lost", [0, 1])
@pytest.mark.parametrize("old", since("0.3.0"))
def test_a_cell_rejoins_from_a_backup_of_an_earlier_release(
    tmp_path: Path, releases: dict[str, Tree], old: str, lost: int
) -> None:
    cells, saved = Cells(tmp_path, auth=True), tmp_path / "monday"
    for cluster in cells:
        cluster.variables = {1: releases[old].environment}

    async def story() -> None:
        async with cells[0], cells[1], cells.client() as client:
            await at_level(cells, releases[old].level)
            await cells.add(1)
            ann, bob = await users(cells, 0, 1)
            await client.messages.send(ann, to=bob, text="old")
            await back_up(cells, saved)
            for cluster in cells:
                await upgrade(cluster, 1)
            await at_level(cells, releases[old].level)
            if releases[old].level < features.CELL_RESTORE:
                assert "feature level 3" in await kvctl(cells, "cell", "rejoin", "1", exit_code=1)
            await kvctl(cells, "upgrade", "finalize")
            await at_level(cells, features.LATEST)
            await cells[lost].kill(1)
            async with cells.stack:
                await restore(cells, saved, lost, same_addresses=True)
                if (old, lost) == ("0.4.0", 1):
                    await assert_old_nodes_cannot_rejoin(cells, releases[old])
                await rejoin(cells, lost, at=1 - lost)
                await at_level(cells, features.LATEST)
                async with cells.client() as later:
                    await later.messages.send(ann, to=bob, text="new")
                    assert await texts(later, bob) == ["old", "new"]
                async with cells[lost].admin() as admin:
                    policy = (await admin.admin.lifetime_policy()).policy
                assert policy == ("legacy" if old == "0.3.0" else "standard")
                await kvctl(cells, "check")

    asyncio.run(story())


def test_cells_that_all_rejoin_from_a_backup_of_0_3_0_keep_its_policy(
    tmp_path: Path, releases: dict[str, Tree]
) -> None:
    cells, saved = Cells(tmp_path, auth=True), tmp_path / "monday"
    for cluster in cells:
        cluster.variables = {1: releases["0.3.0"].environment}

    async def assert_legacy() -> None:
        for cluster in cells:
            async with cluster.admin() as admin:
                assert (await admin.admin.lifetime_policy()).policy == "legacy"

    async def story() -> None:
        async with cells[0], cells[1]:
            await at_level(cells, releases["0.3.0"].level)
            await cells.add(1)
            await users(cells, 0, 1)
            await back_up(cells, saved)
            for cluster in cells:
                await cluster.kill(1)
            async with cells.stack:
                for cell_id in (0, 1):
                    await restore(cells, saved, cell_id)
                await rejoin(cells, 1, "--no-wait")
                for cell_id in (0, 1):
                    await rejoin(cells, cell_id)
                await assert_legacy()
                await kvctl(cells, "upgrade", "finalize")
                await at_level(cells, features.LATEST)
                await assert_legacy()

    asyncio.run(story())
