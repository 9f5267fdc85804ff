"""Plans that spread the size or the load of shards: pure functions of the shard map and the measurements.

Each open cell has a *target* load (its "share" in the output): the mean, as far as regions allow, but at
least what it cannot give up. A plan begins only when a cell is further from its target than the tolerance,
and continues until the cells differ by half of it. A move must narrow the gap between its two cells by a
margin. Noise therefore cannot undo a plan.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby

from kvctl import library
from kvctl.sharding import shard_plan
from kvctl.sharding.shard_plan import MOVE_SHARDS, Plan
from kvraft.api.shards import SHARDS
from kvraft.api.units import size_text

_SHARD_COST = 0.25
"""What each shard adds to the cost of a move, which is 1. It keeps idle shards from moving with busy ones."""
_GAIN_MIN = 0.01
"""The smallest useful move, as a part of the gap that is tolerated."""


class NoSpaceError(Exception):
    """A shard must leave its cell, and no other cell can take it."""


@dataclass(frozen=True, slots=True)
class Measure:
    """The quantity that a plan balances."""

    heading: str
    field: str
    """Its name in `ShardUsage`."""
    text: Callable[[float], str]
    unit: str
    negligible: float
    """Cells below this value are not worth balancing, and their rates are mostly noise."""

    def with_unit(self, value: float) -> str:
        return f"{self.text(value)}{self.unit}"


@dataclass(frozen=True, slots=True)
class Weights:
    """The measurements of a cluster."""

    measure: Measure
    shards: Sequence[float]
    fixed: Mapping[int, float]
    """The weight of each cell that belongs to no shard."""
    sizes: Sequence[int]
    """The bytes of each shard."""
    available: Mapping[int, int]
    """The bytes that each cell can receive."""

    def totals(self, owners: Sequence[int]) -> dict[int, float]:
        """Returns the weight that each cell would have."""
        totals = dict(self.fixed)
        for owner, weight in zip(owners, self.shards, strict=True):
            totals[owner] += weight
        return totals


@dataclass(frozen=True, slots=True)
class Outcome:
    """A plan, and what it leaves unbalanced."""

    plan: Plan
    verdict: str
    """Why no balancing move is planned, if none is."""
    warnings: tuple[str, ...] = ()


def balance(
    shard_map: library.ShardMap, weights: Weights, tolerance: float, move_shards: int = MOVE_SHARDS
) -> Outcome:
    """Plans the moves that drains and regions require, and those that bring every cell within `tolerance` (a
    fraction) of its target. Raises NoSpaceError."""
    planner = _Planner(shard_map, weights, tolerance, move_shards)
    planner.evacuate()
    measure, warnings = weights.measure, tuple[str, ...]()
    if max(planner.totals.values()) < measure.negligible:
        verdict = f"every cell has less than {measure.with_unit(measure.negligible)}"
    else:
        if planner.outliers(planner.targets()):
            while planner.improve():
                pass
        warnings = tuple(planner.warnings())
        verdict = (
            "no move improves the balance"
            if warnings
            else f"every cell is within {tolerance:.0%} of its share"
        )
    return Outcome(
        shard_plan.plan_of(shard_map, dict(enumerate(planner.owners)), move_shards), verdict, warnings
    )


class _Planner:
    def __init__(
        self, shard_map: library.ShardMap, weights: Weights, tolerance: float, move_shards: int
    ) -> None:
        self._map, self._weights = shard_map, weights
        self._tolerance, self._move_shards = tolerance, move_shards
        self._regions = shard_plan.shard_regions(shard_map)
        self._cells = {region: shard_plan.cells_for(shard_map, region) for region in {"", *self._regions}}
        self._available = dict(weights.available)
        """Shards that leave a cell do not count: they may leave after the others arrive."""
        self._settled: set[int] = set()
        """The shards that a balancing move has taken. Each is taken once, so planning ends."""
        self._full: set[int] = set()
        """The cells for which the last search has skipped a move, for lack of space."""
        self.owners = list(shard_map.owners)
        self.totals = weights.totals(self.owners)
        self._measured = dict(self.totals)

    def evacuate(self) -> None:
        """Moves the shards of draining cells, and those outside their region, to the lightest cells."""
        runs: list[range] = []
        for (owner, region), group in groupby(
            range(SHARDS), lambda each: (self.owners[each], self._regions[each])
        ):
            if owner not in self._cells[region]:
                shards = range(SHARDS)[(found := list(group))[0] : found[-1] + 1]
                runs += (
                    shards[at : at + self._move_shards] for at in range(0, len(shards), self._move_shards)
                )
        runs.sort(key=lambda run: sum(self._weights.shards[run.start : run.stop]))
        while runs:
            run, counts = runs.pop(), Counter(self.owners)
            size_bytes = sum(self._weights.sizes[run.start : run.stop])
            if cell_ids := [
                each for each in self._cells[self._regions[run.start]] if size_bytes <= self._available[each]
            ]:
                self._move(run, min(cell_ids, key=lambda each: (self.totals[each], counts[each])))
            elif len(run) > 1:
                runs += (run[len(run) // 2 :], run[: len(run) // 2])
            else:
                raise NoSpaceError(
                    f"shard {run.start} ({size_text(size_bytes)}) must leave cell {self.owners[run.start]}, "
                    "but no cell that may take it has enough space"
                )

    def targets(self, *, is_ideal: bool = False) -> dict[int, float]:
        """Returns the target of each open cell. The ideal one assumes that any weight can be divided."""
        weights, cell_ids = self._weights, self._cells[""]
        targets = {each: 0.0 if is_ideal else weights.fixed[each] for each in cell_ids}
        labeled = dict.fromkeys(self._cells, 0.0)
        for owner, region, weight in zip(self.owners, self._regions, weights.shards, strict=True):
            labeled[region] += weight
            if not is_ideal:
                targets[owner] = max(targets[owner], weight)
        for region in filter(None, self._cells):
            members = self._cells[region]
            _level(targets, members, labeled[region] + sum(weights.fixed[each] for each in members))
        _level(targets, cell_ids, sum(self.totals[each] for each in cell_ids))
        return targets

    def outliers(self, targets: Mapping[int, float]) -> list[int]:
        """Returns the cells outside the tolerance, the most overloaded first. It skips almost idle ones."""
        found = (
            each
            for each, target in targets.items()
            if abs(self.totals[each] - target) > self._tolerance * target
            and max(self.totals[each], target) >= self._weights.measure.negligible
        )
        return sorted(found, key=lambda each: targets[each] - self.totals[each])

    def improve(self) -> bool:
        """Adds the best move between the most unequal cells that have one. Returns False if there is none."""
        targets = self.targets()
        excess = {each: self.totals[each] - target for each, target in targets.items()}
        ranked = sorted(excess, key=excess.__getitem__)
        self._full.clear()
        for source in reversed(ranked):
            if max(self._measured[source], self.totals[source]) < self._weights.measure.negligible:
                continue
            for destination in ranked:
                gap = excess[source] - excess[destination]
                tolerated = self._tolerance / 2 * max(targets[source], targets[destination])
                if gap <= tolerated:
                    continue
                wanted = max(min(excess[source], -excess[destination]), tolerated / 2)
                scored = (
                    (_score(weight, wanted, len(run)), run.start, run.stop)
                    for run, weight in self._runs(source, destination, gap - tolerated / 2)
                    if weight > _GAIN_MIN * tolerated
                )
                if (best := max(scored, default=None)) is not None:
                    self._move(range(*best[1:]), destination)
                    self._settled.update(range(*best[1:]))
                    return True
        return False

    def _runs(self, source: int, destination: int, weight_max: float) -> Iterator[tuple[range, float]]:
        """Yields the consecutive shards that one move can take, with their weight."""
        movable = {
            shard
            for shard, owner in enumerate(self.owners)
            if owner == source
            and shard not in self._settled
            and destination in self._cells[self._regions[shard]]
        }
        for first in movable:
            weight, size_bytes = 0.0, 0
            for shard in range(first, first + self._move_shards):
                if shard not in movable or (weight := weight + self._weights.shards[shard]) > weight_max:
                    break
                if (size_bytes := size_bytes + self._weights.sizes[shard]) > self._available[destination]:
                    self._full.add(destination)
                    break
                yield range(first, shard + 1), weight

    def _move(self, run: range, destination: int) -> None:
        for shard in run:
            source = self.owners[shard]
            weight, size_bytes = self._weights.shards[shard], self._weights.sizes[shard]
            if source != self._map.owners[shard]:  # it is redirected, and never arrives there
                self._available[source] += size_bytes
            self._available[destination] -= size_bytes
            self.totals[source] -= weight
            self.totals[destination] += weight
            self.owners[shard] = destination

    def warnings(self) -> Iterator[str]:
        """Explains the cells that stay outside the tolerance."""
        targets, weights = self.targets(is_ideal=True), self._weights
        text, outliers = weights.measure.with_unit, self.outliers(targets)
        if outliers:
            for cell_id in sorted(self._full):
                yield f"cell {cell_id} has no space for more shards"
        heavy = [each for each in outliers if self.totals[each] > targets[each]]
        for cell_id in heavy or outliers:
            total, target = self.totals[cell_id], targets[cell_id]
            problem = f"cell {cell_id} stays at {text(total)}, and its share is {text(target)}"
            owned = (shard for shard, owner in enumerate(self.owners) if owner == cell_id)
            weight, shard = max(((weights.shards[each], each) for each in owned), default=(0, 0))
            if not heavy or max(weight, weights.fixed[cell_id]) <= self._tolerance * target:
                yield problem
            elif weights.fixed[cell_id] > weight:
                yield f"{problem}: {text(weights.fixed[cell_id])} of that belong to no shard, and cannot move"
            else:
                yield f"{problem}: shard {shard} alone has {text(weight)}, and a shard cannot be split"


def _score(weight: float, wanted: float, shard_count: int) -> float:
    """Returns the benefit of a move for its cost. Weight beyond the wanted one counts against it."""
    return (weight if weight <= wanted else wanted * wanted / weight) / (1 + _SHARD_COST * shard_count)


def _level(targets: dict[int, float], cell_ids: Sequence[int], total: float) -> None:
    """Raises the lowest targets of some cells to a common level, at which they add up to `total`."""
    remaining = sorted(cell_ids, key=targets.__getitem__)
    while remaining and targets[remaining[-1]] > total / len(remaining):
        total -= targets[remaining.pop()]
    targets.update((each, total / len(remaining)) for each in remaining)
