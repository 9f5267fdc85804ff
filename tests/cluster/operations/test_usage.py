"""Bytes by kind and the largest owners, on two secured cells."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from kvraft.client import PermissionDenied
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually


def test_status_and_usage_cover_all_cells(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path, auth=True) as cells, cells.client() as client:
            await cells.spread()
            ann, bob = await cells.user_in(0, "ann"), await cells.user_in(1, "bob")
            for user_id in (ann, bob):
                await client.sessions.register_device(user_id, "phone")
            await client.groups.create("team", ann, member_ids=[bob])
            await client.messages.send(ann, to=bob, payload=bytes(50_000))

            async def is_counted() -> bool:
                return "data of cell 1: queues 50." in await kvctl(cells, "status", "--all-cells")

            await eventually(is_counted, "the status shows the queued message")
            rows = [json.loads(line) for line in (await kvctl(cells, "usage", "-o", "json")).splitlines()]
            assert [(row["type"], row["id"], row["cell_id"]) for row in rows] == [
                ("user", bob, 1),
                ("user", ann, 0),
                ("group", "team", await cells.owner("team")),
            ]
            assert 50_000 < rows[0]["bytes_by_kind"]["queues"] < 51_000
            async with cells.client(token=cells[0].user_token(ann)) as end_user:
                assert not (await end_user.cluster.status()).bytes_by_kind
                for caller in (client, end_user):
                    with pytest.raises(PermissionDenied):
                        await caller.cluster.largest_owners()
            await cells[1].kill(*cells[1].node_ids)
            assert "unavailable cells: 1" in await kvctl(cells, "usage", "--timeout=1", exit_code=3)

    asyncio.run(story())
