"""Cells at different feature levels, after an interrupted finalization or while one starts."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.machine.cells import directory
from kvraft.node.cells import host
from kvraft.rpc.cluster.cell_service import CellServicer
from kvraft.v1.cell_pb2 import MoveShardsRequest
from tests.sim.cells.site import ThreeCells, on_three_cells


def test_a_move_to_a_lower_level_is_refused_or_waits() -> None:
    async def story(site: ThreeCells) -> None:
        def set_levels(*levels: int) -> None:
            for cell, level in zip(site.world.cells, levels, strict=False):
                for node in cell.nodes:
                    node.feature_level = level

        home, shard = site.node(0), shard_of(site.user(1))
        move = MoveShardsRequest(first_shard=shard, shard_count=1, destination=2)
        set_levels(9, 9, 8)
        with pytest.raises(RequestError, match="cell 2 is at feature level 8 and the cluster at 9"):
            await CellServicer(home, None).MoveShards(move, None)
        await host.apply(home.cells, 0, CellCommand(change_map={"begin": move}))  # queued before the raise
        await asyncio.sleep(5)
        assert directory.read(home.state).owners[shard] == 1
        set_levels(9, 9, 9)
        await asyncio.sleep(5)
        assert directory.read(home.state).owners[shard] == 2

    on_three_cells(story)


def test_a_new_cell_reports_no_level_before_it_has_one() -> None:
    """Otherwise `kvctl cell add` just after the cell's first election is refused for good."""

    async def story(site: ThreeCells) -> None:
        node = site.node(2)
        node.members.level, node.feature_level = 0, 1
        with pytest.raises(RequestError) as refused:
            await node.cells.describe_own()
        assert refused.value.reason is Reason.NO_LEADER

    on_three_cells(story)
