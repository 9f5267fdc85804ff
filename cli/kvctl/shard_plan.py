"""Plans of shard moves: pure functions of the shard map, and the plan file."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import TYPE_CHECKING, Any

from kvraft.api.shards import CELL_ID_MAX, MOVE_SHARDS_MAX, SHARDS

if TYPE_CHECKING:
    from kvraft.client import ShardMap

MOVE_SHARDS = 16
"""Default size of a move. Its shards are paused together."""


@dataclass(frozen=True, slots=True)
class PlannedMove:
    """A move of consecutive shards."""

    first_shard: int
    shard_count: int
    source: int
    destination: int

    @property
    def shards(self) -> range:
        return range(self.first_shard, self.first_shard + self.shard_count)

    def __str__(self) -> str:
        return f"{shards_text(self.shards)} from cell {self.source} to cell {self.destination}"


@dataclass(frozen=True, slots=True)
class ShardRange:
    """Consecutive shards of one cell."""

    first_shard: int
    shard_count: int
    cell_id: int


@dataclass(frozen=True, slots=True)
class Plan:
    """Moves, and the map that they were planned for."""

    open_cells: tuple[int, ...]
    before: tuple[ShardRange, ...]
    moves: tuple[PlannedMove, ...]

    @property
    def owners_before(self) -> list[int]:
        return [each.cell_id for each in self.before for _ in range(each.shard_count)]

    @property
    def owners_after(self) -> list[int]:
        owners = self.owners_before
        for move in self.moves:
            owners[move.shards.start : move.shards.stop] = [move.destination] * move.shard_count
        return owners

    def conflict(self, shard_map: ShardMap) -> str:
        """Returns why the plan is stale, or an empty string. A partly applied plan is not stale."""
        if (now_open := open_cells(shard_map)) != self.open_cells:
            return f"the open cells are now {ids_text(now_open)}, not {ids_text(self.open_cells)}"
        before, after = self.owners_before, self.owners_after
        for shard, owner in enumerate(shard_map.owners):
            if owner not in (before[shard], after[shard]):
                return f"shard {shard} now belongs to cell {owner}, not to cell {before[shard]}"
        for move in shard_map.moves:
            if any(after[shard] != move.destination for shard in move.shards):
                return f"a move of {shards_text(move.shards)} to cell {move.destination} is not part of it"
        return ""


def open_cells(shard_map: ShardMap) -> tuple[int, ...]:
    """Returns the cells that can receive shards."""
    return tuple(cell.cell_id for cell in shard_map.cells if cell.state == "open")


def balance(shard_map: ShardMap, move_shards: int = MOVE_SHARDS) -> Plan:
    """Plans an even spread over the open cells that moves as few shards as possible."""
    counts, cell_ids = Counter(shard_map.owners), open_cells(shard_map)
    share, remainder = divmod(SHARDS, len(cell_ids))
    largest_first = sorted(cell_ids, key=lambda cell_id: -counts[cell_id])
    wanted = {cell_id: share + (place < remainder) for place, cell_id in enumerate(largest_first)}
    return _plan(shard_map, wanted, move_shards)


def drain(shard_map: ShardMap, cell_id: int, move_shards: int = MOVE_SHARDS) -> Plan:
    """Plans to give one cell's shards to the open cells that have the fewest. No other shard moves."""
    wanted = Counter(shard_map.owners)
    others = [each for each in open_cells(shard_map) if each != cell_id]
    for _ in range(wanted.pop(cell_id, 0)):
        wanted[min(others, key=wanted.__getitem__)] += 1
    return _plan(shard_map, wanted, move_shards)


def _plan(shard_map: ShardMap, wanted: Mapping[int, int], move_shards: int) -> Plan:
    """Each cell gives up its highest shards, which keeps ranges contiguous."""
    counts = Counter(shard_map.owners)
    leaving = [
        shard
        for cell_id in sorted(counts)
        for shard in shard_map.shards_of(cell_id)[wanted.get(cell_id, 0) :]
    ]
    places = [cell_id for cell_id in sorted(wanted) for _ in range(wanted[cell_id] - counts[cell_id])]
    moves = moves_to(shard_map.owners, dict(zip(leaving, places, strict=True)), move_shards)
    return Plan(open_cells(shard_map), tuple(ranges_of(shard_map.owners)), moves)


def moves_to(
    owners: Sequence[int], destinations: Mapping[int, int], move_shards: int
) -> tuple[PlannedMove, ...]:
    """Returns the moves that take shards to their destinations, omitting those that are already there."""
    moves: list[PlannedMove] = []
    routes = ((owner, destinations.get(shard, owner)) for shard, owner in enumerate(owners))
    end = 0
    for (source, destination), run in groupby(routes):
        start, end = end, end + len(list(run))
        if source != destination:
            firsts = range(start, end, move_shards)
            moves += (
                PlannedMove(first, min(move_shards, end - first), source, destination) for first in firsts
            )
    return tuple(moves)


def ranges_of(owners: Sequence[int]) -> Iterator[ShardRange]:
    """Yields the longest ranges with one owner each."""
    first = 0
    for cell_id, run in groupby(owners):
        count = len(list(run))
        yield ShardRange(first, count, cell_id)
        first += count


def parse(text: str) -> Plan:
    """Reads a plan file. Raises ValueError."""
    try:
        document = json.loads(text)
        plan = Plan(
            tuple(_number(each, CELL_ID_MAX) for each in document["open_cells"]),
            tuple(ShardRange(**_numbers(each)) for each in document["before"]),
            tuple(PlannedMove(**_numbers(each)) for each in document["moves"]),
        )
    except (KeyError, TypeError, AttributeError, ValueError, RecursionError):
        raise ValueError("it was not written by 'kvctl shard plan'") from None
    if sum(each.shard_count for each in plan.before) != SHARDS:
        raise ValueError(f"it does not list the owners of {SHARDS:,} shards")
    owners, moving = plan.owners_before, set[int]()
    for move in plan.moves:
        if not 1 <= move.shard_count <= MOVE_SHARDS_MAX or move.shards.stop > SHARDS:
            raise ValueError(f"the move at shard {move.first_shard} has an invalid shard_count")
        if any(owners[shard] != move.source or shard in moving for shard in move.shards):
            raise ValueError(f"the move of {move} has the wrong source or overlaps another")
        if move.destination == move.source or move.destination not in plan.open_cells:
            raise ValueError(f"the move of {move} does not lead to another open cell")
        moving.update(move.shards)
    return plan


def _numbers(fields: Any) -> dict[str, int]:
    return {name: _number(value, CELL_ID_MAX) for name, value in fields.items()}


def _number(value: Any, most: int) -> int:
    if type(value) is not int or not 0 <= value <= most:
        raise ValueError(value)
    return value


def span_text(first: int, count: int) -> str:
    """Returns "7" or "7-9"."""
    return str(first) if count == 1 else f"{first}-{first + count - 1}"


def shards_text(shards: range) -> str:
    """Returns "shard 7" or "shards 7-9"."""
    return f"shard{'' if len(shards) == 1 else 's'} {span_text(shards.start, len(shards))}"


def ids_text(cell_ids: Iterable[int]) -> str:
    return ", ".join(map(str, cell_ids))
