"""The shard map in cell 0: the only record of which cell owns a shard, and the arbiter of every move.

An attempt is committed or removed here before either cell acts on the outcome, so neither has to wait for
the other. A cell that finds its attempt missing knows that it was not committed: a committed one is removed
only after both cells have applied the commit.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import groupby
from typing import Any

from kvraft.api.reasons import Reason
from kvraft.api.shards import SHARDS
from kvraft.internal.v1.cell_pb2 import MapCommand
from kvraft.machine import features, shards
from kvraft.machine.results import Failed
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1.cell_pb2 import (
    CELL_STATE_DRAINING,
    CELL_STATE_OPEN,
    CELL_STATE_REMOVED,
    Cell,
    MoveShardsRequest,
    ShardMap,
    ShardMove,
)


def read(state: StateReader) -> ShardMap:
    """Returns the map or this cell's copy of it, which is empty if the cluster is not sharded."""
    return ShardMap.FromString(state.get(shards.MAP) or b"")


def refused(cause: str) -> Failed:
    """Returns the failure of an unsafe change."""
    return Failed(Reason.CELL_CHANGE_REFUSED, metadata=(("cause", cause),))


def live_cells(shard_map: ShardMap) -> list[Cell]:
    """Returns the cells that have not been removed."""
    return [cell for cell in shard_map.cells if cell.state != CELL_STATE_REMOVED]


def shards_of(move: ShardMove | MoveShardsRequest) -> range:
    """Returns the shards of a move."""
    return range(move.first_shard, move.first_shard + move.shard_count)


def find_cell(shard_map: ShardMap, cell_id: int) -> Cell | None:
    """Returns a cell, even if it has been removed: it stays in the map so that its ID is never reused."""
    return next((cell for cell in shard_map.cells if cell.cell_id == cell_id), None)


def find_move(shard_map: ShardMap, move_id: int) -> ShardMove | None:
    """Returns an attempt, unless it has ended."""
    return next((move for move in shard_map.moves if move.move_id == move_id), None)


def shard_regions(shard_map: ShardMap) -> list[str]:
    """Returns the region of each shard, which is empty if it has none."""
    regions = [""] * SHARDS
    for each in shard_map.regions:
        regions[each.first_shard : each.first_shard + each.shard_count] = [each.region] * each.shard_count
    return regions


def create(space: UserSpace) -> None:
    """Writes the first map, in which cell 0 owns every shard."""
    first = ShardMap(version=space.revision, cells=[Cell(state=CELL_STATE_OPEN)], owners=[0] * SHARDS)
    space.put(shards.MAP, first.SerializeToString(deterministic=True), None)


def change(space: UserSpace, command: MapCommand) -> Failed | None:
    """Applies a change, or returns why it is refused. One that changes nothing keeps the map's version, so
    that a retry makes no cell or client fetch the map again."""
    shard_map, kind = read(space.state), command.WhichOneof("change")
    if kind is None or (kind in ("label_cell", "label_shards") and space.level < features.REGIONS):
        return Failed(Reason.INVALID_ARGUMENT)
    previous = space.get(shards.MAP)
    if cause := _CHANGES[kind](shard_map, getattr(command, kind), space):
        return refused(cause)
    if shard_map.SerializeToString(deterministic=True) != previous:
        shard_map.version = space.revision
        space.put(shards.MAP, shard_map.SerializeToString(deterministic=True), previous)
    return None


def _put_cell(shard_map: ShardMap, given: Cell, _: UserSpace) -> str:
    """Adds a cell, or replaces its members."""
    cell = find_cell(shard_map, given.cell_id)
    if cell is None:
        cell = shard_map.cells.add(cell_id=given.cell_id, state=CELL_STATE_OPEN)
    elif cell.state == CELL_STATE_REMOVED:
        return f"cell {cell.cell_id} was removed, and its ID cannot be used again"
    del cell.members[:]
    cell.members.extend(given.members)
    shard_map.cells.sort(key=lambda each: each.cell_id)
    return ""


def _set_state(shard_map: ShardMap, given: Cell, _: UserSpace) -> str:
    """Opens, drains or removes a cell. Every shard must keep an open cell to move to, in its region."""
    cell_id, cell = given.cell_id, find_cell(shard_map, given.cell_id)
    if cell is None:
        return f"there is no cell {cell_id}"
    if cell.state == given.state:
        return ""
    if cell.state == CELL_STATE_REMOVED:
        return f"cell {cell_id} was removed"
    if given.state == CELL_STATE_REMOVED:
        if cell_id == 0:
            return "cell 0 holds the shard map, the keys and the leases, and cannot be removed"
        if owned := list(shard_map.owners).count(cell_id):
            return f"cell {cell_id} still owns {owned} shards; drain it first"
        if any(cell_id in (move.source, move.destination) for move in shard_map.moves):
            return f"cell {cell_id} takes part in a move"
        if cell.state != CELL_STATE_DRAINING:
            return f"cell {cell_id} is open; drain it first"
        del cell.members[:]
        cell.region = ""
    elif given.state == CELL_STATE_DRAINING and not any(
        each.state == CELL_STATE_OPEN and each.cell_id != cell_id for each in shard_map.cells
    ):
        return f"cell {cell_id} is the last open cell"
    elif given.state == CELL_STATE_DRAINING and (cause := _needed_by_region(shard_map, cell)):
        return cause
    cell.state = given.state
    return ""


def _begin(shard_map: ShardMap, request: MoveShardsRequest, space: UserSpace) -> str:
    """Queues a move, whose ID is the revision. A request for a move that is in progress or complete succeeds,
    so it is safe to retry."""
    wanted, destination = shards_of(request), request.destination
    cell = find_cell(shard_map, destination)
    if cell is None:
        return f"there is no cell {destination}"
    for move in shard_map.moves:
        if common := set(wanted).intersection(shards_of(move)):
            if move.destination == destination and len(common) == len(wanted):
                return ""
            return f"shard {min(common)} is already moving to cell {move.destination}"
    # A move has one source.
    source, *others = set(shard_map.owners[wanted.start : wanted.stop])
    if others:
        return f"shards {wanted.start} to {wanted.stop - 1} belong to more than one cell"
    if source == destination:
        return ""
    if cell.state != CELL_STATE_OPEN:
        return f"cell {destination} is not open"
    if not request.ignore_region and (cause := _outside_region(shard_map, wanted, cell)):
        return cause
    shard_map.moves.add(
        move_id=space.revision,
        first_shard=wanted.start,
        shard_count=len(wanted),
        source=source,
        destination=destination,
    )
    return ""


def _abort(shard_map: ShardMap, shard: int, _: UserSpace) -> str:
    """Removes the move of a shard, unless it is committed: its destination may already serve it."""
    for move in shard_map.moves:
        if shard in shards_of(move):
            if move.committed:
                return f"shard {shard} already belongs to cell {move.destination}; move it back instead"
            shard_map.moves.remove(move)
            break
    return ""


def _retry(shard_map: ShardMap, move_id: int, space: UserSpace) -> str:
    """Gives an uncommitted move a new ID, which fences the steps of the previous attempt."""
    move = find_move(shard_map, move_id)
    if move is not None and not move.committed:
        move.move_id, move.retries = space.revision, move.retries + 1
    return ""


def _commit(shard_map: ShardMap, move_id: int, _: UserSpace) -> str:
    """Passes ownership to the destination. This alone decides a move, and fails after an abort or a retry."""
    move = find_move(shard_map, move_id)
    if move is None:
        return f"attempt {move_id} has ended"
    move.committed = True
    for shard in shards_of(move):
        shard_map.owners[shard] = move.destination
    return ""


def _finish(shard_map: ShardMap, move_id: int, _: UserSpace) -> str:
    """Removes a committed move, once both cells have applied the commit."""
    move = find_move(shard_map, move_id)
    if move is not None and move.committed:
        shard_map.moves.remove(move)
    return ""


def _restricted_moves(shard_map: ShardMap, level: int) -> list[ShardMove]:
    """Returns the moves that a new label must permit. A committed move cannot be aborted, and its destination
    already owns its shards."""
    return [move for move in shard_map.moves if not move.committed or level < features.LABELS_AFTER_COMMIT]


def _label_cell(shard_map: ShardMap, given: Cell, space: UserSpace) -> str:
    """Sets a cell's region, unless its old region needs it or shards of another one are moving to it.

    The shards that it already owns are not checked. A label restricts only moves: the operator labels first,
    and a plan then moves the shards that are misplaced."""
    cell = find_cell(shard_map, given.cell_id)
    if cell is None or cell.state == CELL_STATE_REMOVED:
        return f"there is no cell {given.cell_id}"
    if cell.region == given.region:  # a retry must succeed, even for the last cell of a region
        return ""
    if cause := _needed_by_region(shard_map, cell):
        return cause
    cell.region = given.region
    # `_begin` checked these moves against the old label. A move does not record `ignore_region`, so one that
    # was begun with it counts too.
    for move in _restricted_moves(shard_map, space.level):
        if move.destination == cell.cell_id and _outside_region(shard_map, shards_of(move), cell):
            return f"shards of another region are moving to cell {cell.cell_id}; wait for them or abort them"
    return ""


def _label_shards(shard_map: ShardMap, label: MapCommand.ShardLabel, space: UserSpace) -> str:
    """Sets the region of consecutive shards, and stores all labels again as maximal ranges. As in
    `_label_cell`, it checks the destinations of moves but not the present owners."""
    labeled, region = range(SHARDS)[label.first_shard : label.first_shard + label.shard_count], label.region
    if region and not _open_in(shard_map, region):
        return f"no open cell is in region {region}; label a cell first"
    regions = shard_regions(shard_map)
    for move in _restricted_moves(shard_map, space.level) if region else ():
        changed = [shard for shard in shards_of(move) if shard in labeled and regions[shard] != region]
        cell = find_cell(shard_map, move.destination)
        if changed and cell is not None and cell.region != region:
            return f"shard {changed[0]} is moving to cell {cell.cell_id}, which is not in region {region}"
    regions[labeled.start : labeled.stop] = [region] * len(labeled)
    del shard_map.regions[:]
    first = 0
    for name, run in groupby(regions):
        count = len(list(run))
        if name:
            shard_map.regions.add(first_shard=first, shard_count=count, region=name)
        first += count
    return ""


def _open_in(shard_map: ShardMap, region: str) -> list[int]:
    """Returns the IDs of the cells of a region that can receive shards."""
    return [
        each.cell_id for each in shard_map.cells if (each.state, each.region) == (CELL_STATE_OPEN, region)
    ]


def _needed_by_region(shard_map: ShardMap, cell: Cell) -> str:
    """Returns why a cell must stay open and in its region. Every labeled shard has a cell to move to."""
    count = sum(each.shard_count for each in shard_map.regions if each.region == cell.region)
    if count and _open_in(shard_map, cell.region) == [cell.cell_id]:
        return (
            f"cell {cell.cell_id} is the last open cell of region {cell.region}, which has {count:,} shards; "
            "add a cell to the region, or change the label of the shards"
        )
    return ""


def _outside_region(shard_map: ShardMap, moving: range, destination: Cell) -> str:
    """Returns why these shards must not move to a cell, or an empty string."""
    regions = shard_regions(shard_map)
    for shard in moving:
        if (region := regions[shard]) not in ("", destination.region):
            return f"shard {shard} belongs in region {region}, and cell {destination.cell_id} is not in it"
    return ""


_CHANGES: dict[str, Callable[[ShardMap, Any, UserSpace], str]] = {
    "put_cell": _put_cell,
    "set_state": _set_state,
    "begin": _begin,
    "abort": _abort,
    "retry": _retry,
    "commit": _commit,
    "finish": _finish,
    "label_cell": _label_cell,
    "label_shards": _label_shards,
}
"""Each takes the map, its field of the command and the space. It edits the map, or returns why it cannot.
It may refuse after an edit, because `change` then discards its copy."""
