"""Region labels on a secured cluster, through kvctl and the client."""

from __future__ import annotations

import asyncio
import json
import shutil
from pathlib import Path

import pytest

from kvraft.client import FailedPrecondition, InvalidArgument, PermissionDenied
from tests.cluster.backups.test_cell_backup import back_up, restore_cell
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells


def test_labels_place_users_and_survive_a_restore(tmp_path: Path) -> None:
    async def story() -> None:
        plan = tmp_path / "plan.json"
        async with (
            Cells(tmp_path, cells=3, auth=True) as cells,
            cells.client() as client,
            cells.admin(2) as admin,
        ):
            assert "no open cell is in region us" in await kvctl(
                cells, "shard", "label", "0-9", "us", exit_code=1
            )
            for cell_id, region in enumerate(("eu", "us", "us")):
                await kvctl(cells, "cell", "label", str(cell_id), region)
            await kvctl(cells, "shard", "label", "0-991", "eu")
            await kvctl(cells, "shard", "label", "992-1023", "us", "-f", plan)
            user = (await kvctl(cells, "shard", "new-id", "us")).strip()
            await client.sessions.register_device(user, "phone")
            await client.messages.send("bot", to=user, text="hello")
            await kvctl(cells, "shard", "apply", plan)
            assert [len((await admin.cells.usage(each)).shards) for each in range(3)] == [992, 16, 16]

            await kvctl(cells, "cell", "drain", "1")
            assert await cells.owner(user) == 2
            assert "last open cell of region us" in await kvctl(cells, "cell", "drain", "2", exit_code=1)
            with pytest.raises(FailedPrecondition, match="shard 1000 belongs in region us"):
                await admin.cells.move(1000, 0)
            await kvctl(cells, "shard", "move", "1000", "--to=0", "--ignore-regions")
            moves = json.loads(await kvctl(cells, "shard", "plan", "--by=bytes", "-o", "json"))["moves"]
            assert moves == [{"first_shard": 1000, "shard_count": 1, "source": 0, "destination": 2}]

            with pytest.raises(InvalidArgument, match="region"):
                await admin.cells.label(1, "US East")
            with pytest.raises(FailedPrecondition, match="there is no cell 7"):
                await admin.cells.usage(7)
            async with cells.client(token=cells[0].user_token(user)) as end_user:
                for call in (end_user.cells.usage(2), end_user.cells.label(1, "eu")):
                    with pytest.raises(PermissionDenied):
                        await call

            await cells.settled()
            before = await admin.cells.shard_map()
            await back_up(cells, tmp_path / "saved")
            await cells[0].kill(1)
            shutil.rmtree(cells[0].data_directory(1))
            for cell_id in (1, 2):
                await cells[cell_id].kill(1)
            restored = await asyncio.to_thread(
                restore_cell, tmp_path / "saved", 0, cells[0], "--accept-resurrection"
            )
            assert restored.exit_code == 0, restored.output
            cells[0].start(1)
            async with cells.admin() as again:
                after = await again.cells.shard_map()
            assert after.regions == before.regions
            assert [each.region for each in after.cells] == ["eu", "us", "us"]

    asyncio.run(story())
