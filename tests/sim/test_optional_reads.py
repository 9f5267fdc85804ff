"""Reads that skip unavailable cells. Stories for `tests.sim.cells`, in virtual time."""

from __future__ import annotations

import asyncio

from kvraft.api.shards import shard_of
from kvraft.machine.users.core.rows import find_user
from tests.sim.cells.site import CELLS, ThreeCells, on_three_cells


async def users(site: ThreeCells) -> list[str]:
    """Reads one user of each cell through cell 0."""

    def status(state, unavailable, user_id: str) -> str:
        found = find_user(state, user_id)
        return "unavailable" if shard_of(user_id) in unavailable else "found" if found else "absent"

    return await site.node(0).cells.read_available(
        lambda state, unavailable: [status(state, unavailable, site.user(each)) for each in range(CELLS)]
    )


def test_a_hanging_cell_is_skipped_within_a_second_and_then_at_once() -> None:
    async def story(site: ThreeCells) -> None:
        site.hang(2, 10)
        for limit_s in (1, 0.1, 0.1):
            started_s = site.now_s()
            assert await users(site) == ["found", "found", "unavailable"]
            assert site.now_s() - started_s < limit_s
            await asyncio.sleep(2)
        await asyncio.sleep(5)
        assert await users(site) == ["found"] * 3

    on_three_cells(story)


def test_two_hanging_cells_are_waited_for_together() -> None:
    async def story(site: ThreeCells) -> None:
        site.hang(1, 10)
        site.hang(2, 10)
        started_s = site.now_s()
        assert await users(site) == ["found", "unavailable", "unavailable"]
        assert site.now_s() - started_s < 1

    on_three_cells(story)


def test_shard_move_and_short_election_mark_no_user_unavailable() -> None:
    async def story(site: ThreeCells) -> None:
        site.world.cells[1].elect(0.3)
        moving = asyncio.create_task(site.move(site.user(2), 1))
        while not moving.done():
            assert await users(site) == ["found"] * 3
        await moving

    on_three_cells(story)
