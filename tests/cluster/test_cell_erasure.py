"""The erasure of a user in a sharded cluster: in the end no file of any cell holds the user's data."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest

from tests.cluster.cell_admin import kvctl
from tests.cluster.cells import Cells
from tests.cluster.harness import eventually
from tests.cluster.test_erasure import FLAGS, USER, holding

pytestmark = pytest.mark.slow

ADDRESS = "gateway-of-erin-61d0"


async def leave_traces(cells: Cells) -> None:
    """Cell 0 records the user's session, and cell 2 has had the user as a member of a group."""
    await cells.move(USER, 1)
    await cells.move("team", 2)
    await cells.settled()
    async with cells.client() as client:
        for user_id in (USER, "frank"):
            await client.sessions.register_device(user_id, "phone")
        await client.groups.create("team", "frank", member_ids=[USER])
        await client.groups.remove("team", [USER])

        async def has_left_traces() -> bool:
            """Cell 0 rewrites its files after the moves, which may remove an earlier session from its log."""
            async with client.sessions.gateway(ADDRESS, 30) as gateway:
                await gateway.close(await gateway.open(USER, "phone"))
            await cells.settled()
            return all(holding(cluster, 1, USER.encode()) for cluster in cells)

        await eventually(has_left_traces, "the files of every cell hold the user's ID")


def test_an_erasure_is_complete_only_when_every_cell_has_rewritten_its_files(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path, cells=3, auth=True, flags=FLAGS) as cells:
            await leave_traces(cells)
            await cells[2].kill(1)
            erased = re.search(r"erasure (\d+) in cell 1", await kvctl(cells, "user", "erase", USER, "--yes"))
            assert erased is not None

            async def is_owner_clean() -> bool:
                async with cells.admin(1) as admin:
                    return all(each.is_clean for each in (await admin.admin.erasure(int(erased[1]))).values())

            await eventually(is_owner_clean, "the user's cell is clean")
            progress = "user", "erasure", erased[1], "--cell=1", "--timeout=1"
            assert "not complete" in await kvctl(cells, *progress, exit_code=1)
            (exported := tmp_path / "audit.jsonl").write_text("older")
            await kvctl(cells, "audit", "export", "-f", exported, "--timeout=1", exit_code=3)
            assert exported.read_text() == "older"
            cells[2].start(1)
            await cells[2].leader()
            await kvctl(cells, "user", "erase", "frank", "--yes", "--wait")
            shown = await kvctl(cells, *progress[:-1])
            for cluster in cells:
                assert cluster.endpoints in shown
                assert [holding(cluster, 1, each.encode()) for each in (USER, ADDRESS)] == [[], []]

    asyncio.run(story())
