"""The cells of a sharded cluster, their shards, and moves."""

from __future__ import annotations

from collections.abc import Mapping

from starlette.exceptions import HTTPException

from kvraft.api.shard_ranges import runs_of, span_text
from kvraft.api.shards import MOVE_SHARDS_MAX, SHARDS, shard_of
from kvraft.client import ShardMap
from kvraft.client.cell_health import LIST_S
from kvraft.console.page_request import PageRequest
from kvraft.console.pages.nodes import cluster_admin
from kvraft.console.plans import Plan
from kvraft.console.table import action, holders_of, page


@page("/cells", "Cells", holders_of("read:cluster"))
async def cells(request: PageRequest) -> Mapping[str, object]:
    """Uses the node's own copy of the map, so that the page also works without a quorum in cell 0."""
    shard_map = await request.client.cells.shard_map(linearizable=False)
    statuses = await request.client.with_timeout(LIST_S).cells.list() if shard_map.is_sharded else ()
    owner_id = request.id("id")
    return {
        "map": shard_map,
        "statuses": statuses,
        "ranges": {status.cell.cell_id: _ranges(shard_map, status.cell.cell_id) for status in statuses},
        "parts": [(status, part) for status in statuses for part in status.moves],
        "owner_id": owner_id,
        "shard": shard_of(owner_id),
    }


def _ranges(shard_map: ShardMap, cell_id: int) -> list[str]:
    """Returns a cell's runs of consecutive shards."""
    shards = (shard for shard, owner in enumerate(shard_map.owners) if owner == cell_id)
    return [span_text(run.start, len(run)) for run in runs_of(shards)]


@action("Move", cluster_admin, {"first": "First shard", "count": "Count", "to": "Destination cell"})
async def move_shards(request: PageRequest) -> Plan:
    """Queues one move. The cluster refuses it if it is unsafe."""
    first, count, destination = request.number("first"), request.number("count"), request.number("to")
    if not 1 <= count <= MOVE_SHARDS_MAX or first + count > SHARDS:
        raise HTTPException(400, f"a move covers 1 to {MOVE_SHARDS_MAX} of the shards 0 to {SHARDS - 1:,}")
    shard_map = await request.client.cells.shard_map()
    if all(cell.cell_id != destination for cell in shard_map.live_cells):
        raise HTTPException(404, f"the cluster has no cell {destination}")
    source = shard_map.owners[first]

    async def apply() -> str:
        await request.client.cells.move(first, destination, count)
        return "The move was queued."

    return Plan(
        title=f"Move {'shard' if count == 1 else 'shards'} {span_text(first, count)} to cell {destination}",
        effects=(
            f"Cell {source} will copy their users and groups to cell {destination} while it serves them.",
            "Their requests will pause briefly at the end of the copy.",
        ),
        apply=apply,
        back="/cells",
        state=shard_map.owners[first : first + count],
    )


@action("Abort", cluster_admin)
async def abort_move(request: PageRequest) -> Plan:
    """Cancels a move that is not committed."""
    shard = request.number("shard")
    shard_map = await request.client.cells.shard_map()
    move = next((move for move in shard_map.moves if shard in move.shards), None)
    if move is None:
        raise HTTPException(404, f"shard {shard} is not moving")

    async def apply() -> str:
        owner = (await request.client.cells.abort(shard)).owners[shard]
        if owner != move.source:
            return f"The move had already completed: cell {owner} owns the shards."
        return "The move was aborted."

    return Plan(
        title=f"Abort the move of {span_text(move.first_shard, move.shard_count)}",
        effects=(
            f"Cell {move.source} will keep the shards, and cell {move.destination} will delete its copy.",
        ),
        apply=apply,
        back="/cells",
        state=(move.shards, move.destination),
    )
