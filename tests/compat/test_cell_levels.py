"""No cell reaches the latest feature level while another runs a release that cannot apply its commands."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest

from kvraft.client import KvraftError
from kvraft.machine import features
from tests.cluster.backups.test_cell_restore import rejoin
from tests.cluster.backups.test_disaster_recovery import WORDS
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import run
from tests.compat.releases import Tree
from tests.compat.upgrading import at_level, install, select


def test_feature_level_is_raised_in_all_cells_together(tmp_path: Path, last: Tree) -> None:
    old, level = last.version, last.level
    cells = Cells(tmp_path, cells=3, auth=True)
    for cell in (cells[0], cells[1]):
        select(cell, last)

    async def story() -> None:
        async with cells[0], cells[1]:
            await at_level([cells[0], cells[1]], level)
            await cells.add(1)
            await install(cells[0], 1)
            for flags in ((), ("--dry-run",)):
                refusal = await kvctl(cells, "upgrade", "finalize", *flags, exit_code=1)
                assert re.search(rf"needs another version on (node 1 of )?cell 1 \(kvraft {old}\)", refusal)

            async with cells[2] as new:
                await at_level([new], features.LATEST)
                refusal = await kvctl(cells, "cell", "add", "2", *cells.peer_addresses(2), exit_code=1)
                assert "run `kvctl upgrade finalize` first" in refusal

                await cells[1].kill(1)
                with pytest.raises(KvraftError, match="cell 1 must be available"):
                    async with cells.admin(timeout_s=3) as admin:
                        await admin.cluster.finalize_upgrade()
                await run(
                    "kvraft", "recover", cells[1].data_directory(1), "--unsafe-new-cluster", "--yes", WORDS
                )
                del cells[1].variables[1]
                cells[1].start(1)
                await cells[1].leader()
                await rejoin(cells, 1)
                assert [(await cells[each].status(1)).feature_level for each in (0, 1)] == [level] * 2

                async with cells.admin(1) as admin:
                    result = await admin.cluster.finalize_upgrade()
                assert (result.previous_level, result.feature_level) == (level, features.LATEST)
                await at_level(cells, features.LATEST)
                await cells.add(2)

    asyncio.run(story())
