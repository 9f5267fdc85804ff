"""The erasure of a user in a sharded cluster: in the end no file of any cell holds the user's data."""

from __future__ import annotations

import asyncio
import re
from datetime import timedelta
from pathlib import Path

from tests.cluster.messaging.test_erasure import FLAGS, USER, holding
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually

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


def test_a_forced_erasure_rewrites_only_the_cells_with_the_users_bytes(tmp_path: Path) -> None:
    loner, secret = "loner-5be1c07a", b"words-of-erin-90c4"

    def generations(cells: Cells) -> list[list[str]]:
        return [sorted(path.name for path in (each.data_directory(1) / "state").iterdir()) for each in cells]

    def holders(cells: Cells, *secrets: bytes) -> list[int]:
        return [at for at, each in enumerate(cells) if any(holding(each, 1, what) for what in secrets)]

    async def erase(cells: Cells, user_id: str) -> list[int]:
        """Returns the cells that have rewritten their files."""
        before = generations(cells)
        await kvctl(cells, "user", "erase", user_id, "--yes", "--now")
        return [at for at, after in enumerate(generations(cells)) if after != before[at]]

    async def story() -> None:
        async with Cells(tmp_path, cells=3, auth=True, flags=FLAGS[2:]) as cells:
            for user_id, cell_id in ((loner, 1), (USER, 1), ("frank", 2)):
                await cells.move(user_id, cell_id)
            await cells.settled()
            async with cells.client() as client:
                for user_id in ("first", loner, USER, "frank"):
                    await client.sessions.register_device(user_id, "phone")
                erased = re.search(
                    r"erasure (\d+) in cell 0", await kvctl(cells, "user", "erase", "first", "--yes")
                )
                assert erased is not None
                progress = "user", "erasure", erased[1], "--cell=0"
                async with cells.admin(0) as admin:
                    (pending,) = (await admin.admin.erasure(int(erased[1]))).values()
                assert (
                    timedelta(minutes=29) < pending.rewrite_time - pending.erase_time <= timedelta(minutes=30)
                )
                assert "not complete" in await kvctl(cells, *progress, exit_code=1)
                await kvctl(cells, *progress, "--now")
                await client.messages.send(USER, to="frank", payload=secret)
                (delivery,) = (await client.messages.pull("frank", "phone")).deliveries
                await client.messages.acknowledge("frank", "phone", through_seq=delivery.seq)
            assert holders(cells, loner.encode()) == [1] == await erase(cells, loner)
            assert holders(cells, loner.encode()) == []
            assert holders(cells, USER.encode(), secret) == [1, 2] == await erase(cells, USER)
            assert holders(cells, USER.encode(), secret) == []

            await cells.move("frank", 0)
            await kvctl(cells, "user", "erase", "frank", "--yes")
            await cells.settled()
            await kvctl(cells, *progress)  # neither the move nor the erasure has reopened it

    asyncio.run(story())
