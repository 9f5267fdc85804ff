"""The operator's part of returning a restored cell to its cluster. `kvraft.node.cells.rejoin` does the work.

A rejoin fences the cell's earlier nodes for good, so it starts only after the checks here. The approval is
kept in the memory of the cell's leader; a new leader needs it again.
"""

from __future__ import annotations

import asyncio

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shard_ranges import format_ranges
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest, RejoinRequest, RejoinResponse
from kvraft.machine import features, shards
from kvraft.machine.cells import directory, restores
from kvraft.node.cells import rejoin
from kvraft.node.cells.cells import Cells
from kvraft.node.cells.retry import Retries
from kvraft.node.protocols import levels
from kvraft.rpc.core.rules import cell_error
from kvraft.v1 import cell_pb2


async def approve(cells: Cells, request: cell_pb2.RejoinCellRequest) -> int:
    """Checks that a restored cell may rejoin and approves it, unless it already has rejoined. Returns its
    incarnation. Raises RequestError."""
    cell_id = request.cell_id
    if cells.identity.mismatch:
        await _check_no_cell_serves(cells)
    _check_exists(cells, cell_id)
    if cells.feature_level < features.CELL_RESTORE:
        raise levels.too_low(features.CELL_RESTORE, cells.feature_level)
    addresses = list(request.peer_addresses or cells.links.addresses(cell_id))
    found = await cells.links.rejoin(cell_id, addresses, RejoinRequest())
    if not found.incarnation:
        raise cell_error(
            f"cell {cell_id} at {', '.join(addresses)} was not restored with `kvraft restore --rejoin` or "
            "recovered, so it has nothing to rejoin"
        )
    if found.incarnation < restores.incarnation_of(cells.state, cell_id):
        raise cell_error(
            f"these nodes hold an earlier incarnation of cell {cell_id}, which has been replaced"
        )
    if not found.is_waiting:
        return found.incarnation
    if found.feature_level_max < cells.feature_level:
        # They would ignore parts of the effects that the other cells send.
        raise cell_error(
            f"the nodes of cell {cell_id} do not all support feature level {cells.feature_level}; "
            "upgrade them to the version that the cluster runs"
        )
    if not found.is_approved:
        await _check_is_lost(cells, cell_id)
        if not request.allow_empty_shards:
            await _check_shards(cells, cell_id, found)
    approval = RejoinRequest(approve=True)
    for cell in directory.live_cells(cells.shard_map()):
        members = [{"peer_address": each} for each in cells.links.addresses(cell.cell_id)]
        approval.cells.add(cell_id=cell.cell_id, members=members)
    await cells.links.rejoin(cell_id, addresses, approval)
    cells.links.introduce(cell_id, addresses)
    return found.incarnation


def _check_exists(cells: Cells, cell_id: int) -> None:
    if not cells.is_sharded:
        raise cell_error("the cluster is not sharded")
    if all(cell.cell_id != cell_id for cell in directory.live_cells(cells.shard_map())):
        raise cell_error(f"there is no cell {cell_id}")


async def _check_no_cell_serves(cells: Cells) -> None:
    """Raises RequestError if another cell is serving. This node's auth rows and map may be out of date, so it
    approves a rejoin only if no cell has newer ones."""
    if not cells.identity.is_waiting:
        raise RequestError.of(Reason.NO_LEADER, cells.identity.mismatch)
    others = [cell for cell in directory.live_cells(cells.shard_map()) if cell.cell_id != cells.cell_id]
    found = await asyncio.gather(*(cells.describe(cell.cell_id) for cell in others), return_exceptions=True)
    for cell, status in zip(others, found, strict=True):
        if isinstance(status, cell_pb2.CellStatus) and not status.mismatched:
            endpoints = ",".join(each.client_address for each in status.cell.members)
            raise RequestError.of(
                Reason.NO_LEADER,
                f"this node's cell has not rejoined; use the endpoints of cell {cell.cell_id}: {endpoints}. "
                "For a copy beside that cluster, restore each cell again with --new-deployment instead",
            )


async def _check_is_lost(cells: Cells, cell_id: int) -> None:
    """Raises RequestError if the cell's present nodes still respond. The retries outlast an election, so that
    a healthy cell is never taken for lost."""
    if cell_id != cells.cell_id or not cells.identity.is_waiting:
        try:
            await Retries(cells).run(lambda: cells.read_rows(cell_id, ReadRowsRequest()))
        except RequestError:
            # If this node is the one that is failing, the error says nothing about the cell.
            if cells.node_refusal is not None:
                raise
        else:
            raise cell_error(
                f"cell {cell_id} is healthy at {', '.join(cells.links.addresses(cell_id))}, and would lose "
                "every change since the backup. To replace it nevertheless, stop those nodes first"
            )


async def _check_shards(cells: Cells, cell_id: int, found: RejoinResponse) -> None:
    """Raises RequestError if the restored cell lacks shards that the newest map assigns to it, which would
    open empty."""

    async def learn(other_id: int) -> None:
        request = ReadRowsRequest(keys=[shards.MAP])
        if response := await cells.optional(other_id, lambda: cells.read_rows(other_id, request)):
            cells.learn(cell_pb2.ShardMap.FromString(response.rows[0].value))

    listed = directory.live_cells(cells.shard_map())
    await asyncio.gather(*(learn(cell.cell_id) for cell in listed if cell.cell_id != cell_id))
    owned = {shard for shard, owner in enumerate(cells.shard_map().owners) if owner == cell_id}
    if missing := format_ranges(owned.difference(found.shards)):
        raise cell_error(
            f"cell {cell_id} lacks the shards {missing}, which moved to it later. Restore it again with "
            f"`--take-shards {missing}`, or lose their data with `--allow-empty-shards`"
        )


async def report(cells: Cells, cell_id: int) -> cell_pb2.CellRestore | None:
    """Returns a cell's last restore, if it had one. Raises RequestError."""
    _check_exists(cells, cell_id)
    found = await Retries(cells).run(lambda: rejoin.report(cells, cell_id))
    if found is None:
        return None
    row = found.restore
    restore = cell_pb2.CellRestore(
        cell_id=cell_id,
        incarnation=row.incarnation,
        waiting=row.is_waiting,
        repairing_cell_ids=found.repairing_cells,
        empty_shards=row.empty_shards,
        released_shards=row.released_shards,
        erased_users=row.erased_users,
        repairs=[{"kind": each.kind, "count": each.count} for each in found.repairs],
    )
    restore.state_time.FromMilliseconds(row.state_ms)
    restore.restore_time.FromMilliseconds(row.restore_ms)
    for each in row.losses:
        restore.losses.add(
            cell_id=each.cell_id,
            counted=each.is_counted,
            received_effects=each.received_effects,
            sent_effects=each.sent_effects,
        )
    return restore
