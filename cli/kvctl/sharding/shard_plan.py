"""Plans of shard moves: pure functions of the shard map, and the plan file."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, fields
from itertools import groupby
from typing import Any

from kvctl import library
from kvraft.api import text_files
from kvraft.api.shard_ranges import span_text
from kvraft.api.shards import CELL_ID_MAX, MOVE_SHARDS_MAX, SHARDS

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

    def conflict(self, shard_map: library.ShardMap) -> str:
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
        for shard in outside_region(shard_map, after):
            if shard_map.owners[shard] != after[shard]:
                return f"{region_text(shard_map, shard)}, and cell {after[shard]} is not in it"
        return ""


def open_cells(shard_map: library.ShardMap) -> tuple[int, ...]:
    """Returns the cells that can receive shards."""
    return cells_for(shard_map, "")


def cells_for(shard_map: library.ShardMap, region: str) -> tuple[int, ...]:
    """Returns the cells that can receive the shards of a region. Shards without one can go to any."""
    return tuple(
        cell.cell_id for cell in shard_map.cells if cell.state == "open" and region in ("", cell.region)
    )


def shard_regions(shard_map: library.ShardMap) -> list[str]:
    """Returns the region of each shard, which is empty if it has none."""
    return [shard_map.region_of_shard(shard) for shard in range(SHARDS)]


def outside_region(shard_map: library.ShardMap, owners: Sequence[int]) -> list[int]:
    """Returns the shards that these owners would hold outside their region."""
    regions = {cell.cell_id: cell.region for cell in shard_map.cells}
    labeled = ((shard, each.region) for each in shard_map.regions for shard in each.shards)
    return [shard for shard, region in labeled if regions.get(owners[shard]) != region]


def balance(shard_map: library.ShardMap, move_shards: int = MOVE_SHARDS) -> Plan:
    """Plans as even a spread over the open cells as the regions allow, and moves as few shards as possible.
    Each cell gives up its highest shards, which keeps ranges contiguous."""
    owners, counts = shard_map.owners, Counter(shard_map.owners)
    groups = _by_region(shard_map, range(SHARDS))
    places = Counter[int]()
    for region, shards in groups.items():
        cell_ids = sorted(cells_for(shard_map, region), key=lambda cell_id: -counts[cell_id])
        _fill(places, cell_ids, len(shards))
    unlabeled = Counter(owners[shard] for shard in groups.get("", ()))
    destinations: dict[int, int] = {}
    for region, shards in groups.items():
        cell_ids, leaving = list(cells_for(shard_map, region)), []
        for shard in sorted(shards, key=owners.__getitem__):
            if owners[shard] in cell_ids and places[owners[shard]]:
                places[owners[shard]] -= 1
            else:
                leaving.append(shard)
        # A labeled shard displaces an unlabeled one only if its region has no other place.
        ranked = [(place < unlabeled[each], each) for each in cell_ids for place in range(places[each])]
        taken = sorted(cell_id for _, cell_id in sorted(ranked)[: len(leaving)])
        places.subtract(taken)
        destinations.update(zip(leaving, taken, strict=True))
    return plan_of(shard_map, destinations, move_shards)


def drain(shard_map: library.ShardMap, cell_id: int, move_shards: int = MOVE_SHARDS) -> Plan:
    """Plans to move all shards off one cell. No other shard moves."""
    return relocate(shard_map, shard_map.shards_of(cell_id), move_shards)


def relocate(shard_map: library.ShardMap, leaving: Sequence[int], move_shards: int = MOVE_SHARDS) -> Plan:
    """Plans to give shards to the other open cells of their regions that have the fewest. It leaves out those
    that have no such cell; the cluster refuses the drain or the label that would need one."""
    counts, destinations = Counter(shard_map.owners), dict[int, int]()
    counts.subtract(shard_map.owners[shard] for shard in leaving)
    for region, shards in _by_region(shard_map, leaving).items():
        sources = {shard_map.owners[shard] for shard in shards}
        if cell_ids := [each for each in cells_for(shard_map, region) if each not in sources]:
            destinations.update(zip(shards, sorted(_fill(counts, cell_ids, len(shards))), strict=True))
    return plan_of(shard_map, destinations, move_shards)


def _by_region(shard_map: library.ShardMap, shards: Iterable[int]) -> dict[str, list[int]]:
    """Groups shards. Those without a region come last, because they can take any remaining place."""
    region_of = shard_regions(shard_map).__getitem__
    return {name: list(run) for name, run in groupby(sorted(shards, key=region_of, reverse=True), region_of)}


def _fill(counts: Counter[int], cell_ids: Sequence[int], shard_count: int) -> list[int]:
    """Adds each of a number of shards to the first cell that has the fewest, and returns these cells."""
    chosen = []
    for _ in range(shard_count):
        chosen.append(min(cell_ids, key=counts.__getitem__))
        counts[chosen[-1]] += 1
    return chosen


def plan_of(shard_map: library.ShardMap, destinations: Mapping[int, int], move_shards: int) -> Plan:
    """Returns the plan that takes shards to their destinations."""
    moves = moves_to(shard_map.owners, destinations, move_shards)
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
    document = text_files.parse_json(text)
    plan = Plan(
        tuple(_number(place, each) for place, each in _items(document, "open_cells")),
        tuple(ShardRange(**_numbers(ShardRange, *each)) for each in _items(document, "before")),
        tuple(PlannedMove(**_numbers(PlannedMove, *each)) for each in _items(document, "moves")),
    )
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


def _items(document: Any, name: str) -> list[tuple[str, Any]]:
    """Returns the items of a list in the plan, each after its place."""
    if not isinstance(document, dict) or not isinstance(document.get(name), list):
        raise ValueError(f"it has no list `{name}`, so it was not written by 'kvctl shard plan'")
    return [(f"{name}[{index}]", each) for index, each in enumerate(document[name])]


def _numbers(kind: type[ShardRange | PlannedMove], place: str, item: Any) -> dict[str, int]:
    names = [each.name for each in fields(kind)]
    if not isinstance(item, dict) or item.keys() != set(names):
        raise ValueError(f"its `{place}` must have exactly the fields {', '.join(names)}")
    return {name: _number(f"{place}.{name}", item[name]) for name in names}


def _number(place: str, value: Any) -> int:
    if type(value) is not int or not 0 <= value <= CELL_ID_MAX:
        raise ValueError(f"its `{place}` is {json.dumps(value)}, not an integer from 0 to {CELL_ID_MAX:,}")
    return value


def shards_text(shards: range) -> str:
    """Returns "shard 7" or "shards 7-9"."""
    return f"shard{'' if len(shards) == 1 else 's'} {span_text(shards.start, len(shards))}"


def region_text(shard_map: library.ShardMap, shard: int) -> str:
    return f"shard {shard} belongs in region {shard_map.region_of_shard(shard)}"


def ids_text(cell_ids: Iterable[int]) -> str:
    return ", ".join(map(str, cell_ids))
