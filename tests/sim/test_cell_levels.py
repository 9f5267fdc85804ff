"""Shards never move to a cell that an interrupted finalization has left at a lower feature level."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.machine.cells import directory
from kvraft.node.cells import host
from kvraft.rpc.cell_service import CellServicer
from kvraft.v1.cell_pb2 import MoveShardsRequest
from tests.sim.cells.site import Site, on_three_cells


def test_a_move_to_a_lower_level_is_refused_or_waits() -> None:
    async def story(site: Site) -> None:
        def set_levels(*levels: int) -> None:
            for cell, level in zip(site.world.cells, levels, strict=False):
                for node in cell.nodes:
                    node.feature_level = level

        home, shard = site.node(0), shard_of(site.user(1))
        move = MoveShardsRequest(first_shard=shard, shard_count=1, destination=2)
        set_levels(3, 3, 2)
        with pytest.raises(RequestError, match="cell 2 is at feature level 2 and the cluster at 3"):
            await CellServicer(home, None).MoveShards(move, None)
        await host.apply(home.cells, 0, CellCommand(change_map={"begin": move}))  # queued before the raise
        await asyncio.sleep(5)
        assert directory.read(home.state).owners[shard] == 1
        set_levels(3, 3, 3)
        await asyncio.sleep(5)
        assert directory.read(home.state).owners[shard] == 2

    on_three_cells(story)
