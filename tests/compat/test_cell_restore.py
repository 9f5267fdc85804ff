"""One cell is restored from a backup that a real release made, after its cluster was upgraded."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from kvraft.machine import features
from tests.cluster.backups.test_cell_restore import rejoin, restore, texts, users
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import tls_flags
from tests.compat.releases import LAST, Tree, stopped_since
from tests.compat.upgrading import at_level, finalize, install_with_downtime, select


async def back_up(cells: Cells, release: Tree, saved: Path) -> None:
    flags = [f"--endpoints={cells.endpoints}", *tls_flags(cells[0].auth.admin_tls)]
    await asyncio.to_thread(release.python, "-m", "kvctl", *flags, "backup", "create", saved)


@pytest.mark.parametrize("lost", [0, pytest.param(1, marks=pytest.mark.release)])
@pytest.mark.parametrize("old", [*stopped_since("0.3.0"), LAST])
def test_a_cell_rejoins_from_a_backup_of_an_earlier_release(
    tmp_path: Path, releases: dict[str, Tree], old: str, lost: int
) -> None:
    cells, saved = Cells(tmp_path, auth=True), tmp_path / "monday"
    for cluster in cells:
        select(cluster, releases[old])

    async def story() -> None:
        async with cells[0], cells[1], cells.client() as client:
            await at_level(cells, releases[old].level)
            await cells.add(1)
            ann, bob = await users(cells, 0, 1)
            await client.messages.send(ann, to=bob, text="old")
            await back_up(cells, releases[old], saved)
            await install_with_downtime(*cells)
            await finalize(*cells)
            await cells[lost].kill(1)
            async with cells.stack:
                await restore(cells, saved, lost, same_addresses=True)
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


@pytest.mark.release(covered_by="compat/test_policy.py::test_a_cluster_keeps_the_lifetimes_of_its_release")
def test_cells_that_all_rejoin_from_a_backup_of_0_3_0_keep_its_policy(
    tmp_path: Path, releases: dict[str, Tree]
) -> None:
    cells, saved = Cells(tmp_path, auth=True), tmp_path / "monday"
    for cluster in cells:
        select(cluster, releases["0.3.0"])

    async def assert_legacy() -> None:
        for cluster in cells:
            async with cluster.admin() as admin:
                assert (await admin.admin.lifetime_policy()).policy == "legacy"

    async def story() -> None:
        async with cells[0], cells[1]:
            await at_level(cells, releases["0.3.0"].level)
            await cells.add(1)
            await users(cells, 0, 1)
            await back_up(cells, releases["0.3.0"], saved)
            for cluster in cells:
                await cluster.kill(1)
            async with cells.stack:
                for cell_id in (0, 1):
                    await restore(cells, saved, cell_id)
                await rejoin(cells, 1, "--no-wait")
                for cell_id in (0, 1):
                    await rejoin(cells, cell_id)
                await finalize(*cells)
                await assert_legacy()

    asyncio.run(story())
