"""Plans are pure functions of the shard map."""

from __future__ import annotations

import json
import random
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, replace
from typing import Any

import pytest

from kvctl.sharding import shard_plan
from kvctl.sharding.shard_plan import PlannedMove
from kvraft.api.shards import SHARDS
from kvraft.client import Cell, CellState, ShardMap, ShardMove


def map_of(owners: Sequence[int], cells: int, draining: Sequence[int] = ()) -> ShardMap:
    states = [CellState.DRAINING if each in draining else CellState.OPEN for each in range(cells)]
    return ShardMap(1, tuple(Cell(*each) for each in enumerate(states)), tuple(owners))


def random_map(seed: int) -> ShardMap:
    rng = random.Random(seed)
    cells = rng.randint(2, 12)
    owners: list[int] = []
    while len(owners) < SHARDS:
        owners += [rng.randrange(cells)] * rng.choice((1, 5, 100, 400))
    return map_of(owners[:SHARDS], cells, rng.sample(range(cells), rng.randrange(cells)))


def test_a_new_cell_gets_one_contiguous_range() -> None:
    plan = shard_plan.balance(map_of([0] * SHARDS, 4))
    assert plan.owners_after == [shard // 256 for shard in range(SHARDS)]
    assert plan.moves[0] == PlannedMove(256, 16, 0, 1)
    assert len(plan.moves) == 768 // 16


@pytest.mark.parametrize("seed", range(30))
def test_a_plan_is_even_and_minimal(seed: int) -> None:
    shard_map = random_map(seed)
    plan = shard_plan.balance(shard_map, 7)
    before, after = Counter(shard_map.owners), Counter(plan.owners_after)
    assert set(after) == set(plan.open_cells)
    assert max(after.values()) - min(after.values()) <= 1
    share, extra = divmod(SHARDS, len(plan.open_cells))
    kept_max = sum(min(before[each], share) for each in after) + min(
        extra, sum(before[each] > share for each in after)
    )
    assert sum(move.shard_count for move in plan.moves) == SHARDS - kept_max
    assert all(move.shard_count <= 7 for move in plan.moves)
    assert shard_plan.balance(replace(shard_map, owners=tuple(plan.owners_after))).moves == ()
    assert shard_plan.parse(json.dumps(asdict(plan))) == plan


def test_a_drain_moves_only_its_cell_and_fills_the_smallest_first() -> None:
    plan = shard_plan.drain(map_of([0] * 800 + [1] * 24 + [2] * 200, 4, draining=[2]), 2)
    assert Counter(plan.owners_after) == {0: 800, 1: 112, 3: 112}
    assert {move.source for move in plan.moves} == {2}


def test_a_plan_is_stale_after_any_change_but_its_own() -> None:
    start = map_of([0] * SHARDS, 3)
    plan = shard_plan.balance(start)
    own, foreign = ShardMove(5, 1008, 16, 0, 2), ShardMove(5, 0, 1, 0, 2)
    assert plan.conflict(replace(start, owners=(*plan.owners_after[:400], *[0] * 624), moves=(own,))) == ""
    assert "not part of it" in plan.conflict(replace(start, moves=(foreign,)))
    assert "shard 0 now belongs to cell 1" in plan.conflict(replace(start, owners=(1, *start.owners[1:])))
    assert "open cells are now 0, 1," in plan.conflict(map_of(start.owners, 3, draining=[2]))


@pytest.mark.parametrize(
    "change",
    [
        {"moves": None},
        {"before": []},
        {"open_cells": [0]},
        {"moves": [{"first_shard": 0}]},
        {"moves": [asdict(PlannedMove(0, 65, 0, 1))]},
        {"moves": [asdict(PlannedMove(1020, 16, 0, 1))]},
        {"moves": [asdict(PlannedMove(-1, 1, 0, 1))]},
        {"moves": [asdict(PlannedMove(0, 1, 1, 0))]},
        {"moves": [asdict(PlannedMove(0, 2, 0, 1)), asdict(PlannedMove(1, 1, 0, 1))]},
    ],
)
def test_an_edited_plan_is_validated(change: dict[str, Any]) -> None:
    document = {**asdict(shard_plan.balance(map_of([0] * SHARDS, 2))), **change}
    with pytest.raises(ValueError, match=r"^(its?|the move) "):
        shard_plan.parse(json.dumps(document))


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('{\n  "open_cells": [0, 1],\n}', "line 2, column 23: invalid JSON: trailing comma"),
        ("{\n  // two cells\n}", "line 2, column 3: invalid JSON: comments are not allowed"),
        ('{\n  "open_cells": [0\n', "line 2, column 19: invalid JSON: unexpected end"),
        ('{"moves": [], "moves": [1]}', "`moves` occurs twice"),
        ('{"open_cells": [Infinity]}', "Infinity is not a valid JSON number"),
        ('{"open_cells": [0, "1"]}', '`open_cells[1]` is "1", not an integer'),
        (
            '{"open_cells": [], "before": [{"first": 0}]}',
            "`before[0]` must have exactly the fields first_shard",
        ),
    ],
)
def test_an_invalid_plan_is_rejected_with_the_place_and_the_cause(text: str, cause: str) -> None:
    with pytest.raises(ValueError, match=re.escape(cause)):
        shard_plan.parse(text)
