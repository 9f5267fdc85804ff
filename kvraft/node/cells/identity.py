"""Notices that a node does not hold the cell that its cluster expects. Such a node serves no client.

Local data cannot reveal this: an empty cell looks like a new one, and a replaced cell like a healthy one. A
node learns it from the calls of other cells, and every node makes such calls regularly.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import count
from typing import Protocol

import structlog

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shard_ranges import format_ranges
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest
from kvraft.machine import shards
from kvraft.machine.cells import directory, restores
from kvraft.node.cells.host import RoutingHost, read_map
from kvraft.node.cells.local_node import LocalNode
from kvraft.v1.cell_pb2 import ShardMap

CHECK_S = 2.0
FIRST_CHECK_S = 1.0
"""How long a starting node waits for the other cells, any of which may know that it has been replaced."""

_UNVERIFIED = object()

_log = structlog.get_logger(__name__)


class _Cells(RoutingHost, Protocol):
    def learn(self, shard_map: ShardMap) -> None: ...


class CellIdentity:
    """Whether one node may act for its cell."""

    def __init__(self, cells: _Cells, node: LocalNode) -> None:
        self._cells = cells
        self._node = node
        self._is_starting = False
        self._is_expected = False
        """Whether another cell has called this one as a member of its cluster."""
        self._mismatch = ""
        self._is_superseded = False
        self._table: bytes | None = None
        self._is_waiting = False
        self.verified_table: object = _UNVERIFIED
        """The shard table with which the node last served clients. Any new cause for rejecting them resets
        it."""
        self.is_rejoin_approved = False
        """Set on the leader of a restored cell by `kvctl cell rejoin`."""

    @property
    def is_waiting(self) -> bool:
        """Whether the cell was restored or recovered, and has not rejoined its cluster."""
        table = self._node.replica.machine.shards
        if table is not self._table or self._is_waiting:  # every call asks, and waiting changes the table
            self._table, self._is_waiting = table, restores.is_waiting(self._node.state)
        return self._is_waiting

    @property
    def mismatch(self) -> str:
        """Why this node does not hold the cell that the cluster expects, and the remedy; or empty."""
        cell_id = self._cells.cell_id
        if self._is_expected and self._node.replica.machine.shards is None:
            return (
                f"cell {cell_id} has lost its data: its nodes are empty, but its cluster expects it. Stop "
                "them and restore the cell with `kvraft restore --rejoin`"
            )
        if not self._mismatch and self.is_waiting:
            return (
                f"cell {cell_id} was restored and has not rejoined its cluster; run `kvctl cell rejoin "
                f"{cell_id}` with the endpoints of a healthy cell"
            )
        return self._mismatch

    @property
    def problem(self) -> str:
        """Like `mismatch`, but empty during a rejoin. While it is set, the node acts for no cell."""
        return "" if self.is_rejoin_approved and self.is_waiting and not self._mismatch else self.mismatch

    @property
    def refusal(self) -> RequestError | None:
        """The error for every client's call."""
        if self._is_starting:
            return RequestError.of(Reason.NO_LEADER, "this node is starting")
        return RequestError.of(Reason.NO_LEADER, cause) if (cause := self.mismatch) else None

    def note_expected(self) -> None:
        """Records that a cluster lists this cell, although its Raft group has joined none."""
        if not self._is_expected:
            self._is_expected, self.verified_table = True, _UNVERIFIED
            self._log_mismatch()

    def note_superseded(self, incarnation: int) -> None:
        """Records that another cell knows a later incarnation of this one."""
        if not self._is_superseded:
            self._is_superseded, self.verified_table = True, _UNVERIFIED
            self._mismatch = (
                f"cell {self._cells.cell_id} has been replaced by its restored incarnation {incarnation}; "
                "stop this node and move its data directory aside"
            )
            self._log_mismatch()
            refusal = RequestError.of(Reason.NO_LEADER, self._mismatch)
            self._node.replica.reject_clients(refusal, "the cell of this node has been replaced")

    def _log_mismatch(self) -> None:
        _log.error("this node does not match its cell", problem=self.mismatch)

    async def run(self) -> None:
        """Checks one other cell in turn until it is cancelled. At the start it rejects clients until all
        cells have responded or `FIRST_CHECK_S` has passed, in case this cell has been replaced."""
        if self._others():
            self._is_starting, self.verified_table = True, _UNVERIFIED
            async with asyncio.TaskGroup() as group:
                calls = [group.create_task(self._call(cell_id)) for cell_id in self._others()]
                await asyncio.wait(calls, timeout=FIRST_CHECK_S)
                self._is_starting = False
        for number in count():
            if (others := self._others()) and not self._is_superseded and not self.is_waiting:
                await self._check(others[number % len(others)])
            await asyncio.sleep(CHECK_S)

    def _others(self) -> list[int]:
        cells = directory.live_cells(self._cells.shard_map())
        return [cell.cell_id for cell in cells if cell.cell_id != self._cells.cell_id and cell.members]

    async def _call(self, cell_id: int) -> None:
        """Makes an empty call for its side effect: the envelope and the reply carry each end's expectation of
        the other, and the link reports a mismatch."""
        with suppress(RequestError):
            await self._cells.read_rows(cell_id, ReadRowsRequest())

    async def _check(self, cell_id: int) -> None:
        await self._call(cell_id)
        with suppress(RequestError):
            await self._compare_shards()

    async def _compare_shards(self) -> None:
        """Sets or clears the mismatch between this cell's shards and cell 0's map. The two are not read
        atomically, so a difference counts only if the map is unchanged afterwards."""
        cells, known = self._cells, self._cells.shard_map().version
        shard_map = await read_map(cells)
        cells.learn(shard_map)
        await self._node.fresh()
        wrong = misplaced_shards(self._node.replica.machine.shards or b"", shard_map, cells.cell_id)
        if wrong and not known <= shard_map.version == (await read_map(cells)).version:
            return  # a move has begun meanwhile, or cell 0 is the one that has gone back
        if self._is_superseded or self.is_waiting:
            return
        was_matching, self._mismatch = not self._mismatch, ""
        if wrong:
            self.verified_table = _UNVERIFIED
            self._mismatch = (
                f"cell {cells.cell_id} disagrees with the shard map about shards {format_ranges(wrong)}, so "
                "its data is out of date. Run `kvraft recover` on one of its nodes, or restore the cell"
            )
            if was_matching:
                self._log_mismatch()


def misplaced_shards(table: bytes, shard_map: ShardMap, cell_id: int) -> list[int]:
    """Returns the shards that a cell holds but does not own, or owns but does not hold. Moving shards are
    skipped, because the map and the cells change at different times."""
    moving = {shard for move in shard_map.moves for shard in directory.shards_of(move)}
    return [
        shard
        for shard, (status, owner) in enumerate(zip(table, shard_map.owners, strict=False))
        if (status in shards.COMPLETE) != (owner == cell_id) and shard not in moving
    ]
