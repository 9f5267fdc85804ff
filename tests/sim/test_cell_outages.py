"""A call fails or waits only if it needs the unavailable cell itself. Stories for `tests.sim.cells`."""

from __future__ import annotations

import asyncio

import pytest
from kvraft.machine.users.rows import find_user

from kvraft.api.errors import RequestError
from tests.sim.cells.site import Site, on_three_cells


def test_reads_of_a_cell_that_is_down_fail_at_once_until_it_returns() -> None:
    async def story(site: Site) -> None:
        async def read() -> object:
            return await site.node(0).cells.read(lambda state: find_user(state, site.user(2)))

        site.hang(2, 10)
        with pytest.raises(RequestError):
            await read()
        await asyncio.sleep(2)
        started_s = site.now_s()
        with pytest.raises(RequestError, match="cell 2 has been unavailable"):
            await read()
        assert site.now_s() == started_s
        await asyncio.sleep(5)
        assert await read() is not None

    on_three_cells(story)
