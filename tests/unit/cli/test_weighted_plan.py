"""Plans by bytes or load, and plans with regions."""

from __future__ import annotations

import json
import random
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from kvctl.sharding import shard_plan
from kvctl.sharding.shard_usage import MEASURES
from kvctl.sharding.weighted_plan import NoSpaceError, Outcome, Weights, balance
from kvraft.api.shards import SHARDS, shard_of
from kvraft.client import RegionRange, ShardMap
from tests.docs.blocks import ROOT, blocks_of
from tests.support.fakes.cell_service import fake_cells
from tests.unit.cli.served import run_at
from tests.unit.cli.test_shard_plan import map_of, random_map

FOUR = map_of([shard // 256 for shard in range(SHARDS)], 4)
HOT = [80 / 256 * 10] * 256 + [20 / 768 * 10] * 768
"""1,000 commands/s, of which cell 0 has 800."""


def planned(
    shard_map: ShardMap,
    rates: Sequence[float],
    fixed: Mapping[int, float] | None = None,
    available: Mapping[int, int] | None = None,
) -> tuple[Outcome, dict[int, float]]:
    """Plans for shards of 1 byte each. Also returns the resulting load of the cells."""
    cell_ids = [cell.cell_id for cell in shard_map.cells]
    weights = Weights(
        MEASURES["load"],
        rates,
        fixed={**dict.fromkeys(cell_ids, 0.0), **(fixed or {})},
        sizes=[1] * SHARDS,
        available={**dict.fromkeys(cell_ids, SHARDS), **(available or {})},
    )
    outcome = balance(shard_map, weights, 0.15)
    return outcome, weights.totals(outcome.plan.owners_after)


def applied(shard_map: ShardMap, plan: shard_plan.Plan) -> ShardMap:
    return replace(shard_map, owners=tuple(plan.owners_after))


def labeled(shard_map: ShardMap, cells: Sequence[str], *ranges: tuple[int, int, str]) -> ShardMap:
    return replace(
        shard_map,
        cells=tuple(
            replace(cell, region=region) for cell, region in zip(shard_map.cells, cells, strict=True)
        ),
        regions=tuple(RegionRange(*each) for each in ranges),
    )


def test_one_plan_spreads_a_hot_cell_with_few_moves() -> None:
    outcome, after = planned(FOUR, HOT)
    assert all(abs(load - 250) <= 25 for load in after.values())
    assert {move.source for move in outcome.plan.moves} == {0}
    assert sum(move.shard_count for move in outcome.plan.moves) <= 176, "550 commands/s must leave"
    assert (len(outcome.plan.moves) <= 12, outcome.warnings) == (True, ())


@pytest.mark.parametrize("seed", range(4))
def test_load_noise_causes_no_moves_after_the_first_plan(seed: int) -> None:
    rng = random.Random(seed)
    rates = [rate * rng.lognormvariate(0, 1) for rate in HOT]
    shard_map = applied(FOUR, planned(FOUR, rates)[0].plan)
    for _ in range(5):
        outcome, loads = planned(shard_map, [rate * rng.uniform(0.8, 1.2) for rate in rates])
        assert outcome.plan.moves == ()
        assert max(loads.values()) <= 1.15 * sum(loads.values()) / 4


def test_idle_shards_do_not_move_with_busy_ones() -> None:
    outcome, after = planned(FOUR, [100 * (shard in (0, 15, 30, 45)) for shard in range(SHARDS)])
    assert ([move.shard_count for move in outcome.plan.moves], set(after.values())) == ([1, 1, 1], {100})


def test_an_almost_idle_cluster_is_left_alone() -> None:
    outcome, _ = planned(FOUR, [rate / 100 for rate in HOT])
    assert (outcome.plan.moves, outcome.verdict) == ((), "every cell has less than 10.0 commands/s")


def test_a_plan_that_begins_at_a_low_load_is_completed() -> None:
    _, after = planned(FOUR, [(16 if owner == 0 else 4 / 3) / 256 for owner in FOUR.owners])
    assert list(after.values()) == pytest.approx([5] * 4, rel=0.25)


def test_a_new_cell_is_filled_although_no_other_is_overloaded() -> None:
    _, after = planned(map_of([shard // 64 for shard in range(SHARDS)], 17), [1] * SHARDS)
    assert after[16] >= 0.85 * SHARDS / 17


def test_a_hot_shard_stays_and_is_named() -> None:
    rates = [5_000 if shard == 7 else 4 for shard in range(SHARDS)]
    outcome, after = planned(FOUR, rates)
    assert outcome.plan.owners_after[7] == 0
    assert after[0] <= 1.15 * 5_000
    (warning,) = outcome.warnings
    assert "shard 7 alone has 5,000.0 commands/s, and a shard cannot be split" in warning
    again, _ = planned(applied(FOUR, outcome.plan), rates)
    assert (again.plan.moves, again.verdict) == ((), "no move improves the balance")


def test_two_hot_shards_are_separated() -> None:
    owners = planned(FOUR, [5_000 if shard in (7, 8) else 1 for shard in range(SHARDS)])[0].plan.owners_after
    assert owners[7] != owners[8]


def test_key_value_load_counts_for_cell_0() -> None:
    _, after = planned(FOUR, [1] * SHARDS, fixed={0: 256})
    assert all(abs(load - 320) <= 32 for load in after.values())
    assert "belong to no shard" in planned(FOUR, [1] * SHARDS, fixed={0: 2_000})[0].warnings[0]


def test_a_destination_is_not_filled_beyond_its_space() -> None:
    outcome, _ = planned(FOUR, HOT, available={1: 0, 2: 10})
    received = Counter(move.destination for move in outcome.plan.moves for _ in move.shards)
    assert (received[1], received[2]) == (0, 10)
    assert outcome.warnings[:2] == tuple(f"cell {each} has no space for more shards" for each in (1, 2))


def test_a_draining_cell_is_emptied_where_there_is_space() -> None:
    draining = map_of(FOUR.owners, 4, draining=[3])
    outcome, _ = planned(draining, [0] * SHARDS, available={0: 0, 1: 5, 2: 251})
    assert Counter(outcome.plan.owners_after) == {0: 256, 1: 261, 2: 507}
    with pytest.raises(NoSpaceError, match="must leave cell 3"):
        planned(draining, [0] * SHARDS, available={0: 0, 1: 5, 2: 250})


def test_load_is_spread_within_each_region() -> None:
    outcome, after = planned(labeled(FOUR, ("eu", "eu", "us", "us"), (0, 512, "eu"), (512, 512, "us")), HOT)
    assert {(move.source, move.destination) for move in outcome.plan.moves} == {(0, 1)}
    assert (abs(after[0] - after[1]) < 45, outcome.warnings) == (True, ())


@pytest.mark.parametrize("seed", range(4))
def test_an_idle_cell_0_outside_the_regions_causes_no_move_or_warning(seed: int) -> None:
    rng, owners = random.Random(seed), [1 + shard // 256 for shard in range(SHARDS)]
    shard_map = labeled(map_of(owners, 5), ("", "eu", "eu", "us", "us"), (0, 512, "eu"), (512, 512, "us"))
    outcome, _ = planned(shard_map, [rng.uniform(0.5, 1.5) * (0, 1.1, 0.9, 3, 3)[each] for each in owners])
    assert (outcome.plan.moves, outcome.warnings) == ((), ())


@pytest.mark.parametrize("busy", [(1, 1), (3, 1)])
def test_an_almost_idle_region_is_left_alone(busy: tuple[int, int]) -> None:
    shard_map = labeled(FOUR, ("eu", "eu", "us", "us"), (0, 512, "eu"), (512, 512, "us"))
    outcome, _ = planned(shard_map, [(*busy, 0.02, 0.001)[each] for each in FOUR.owners])
    assert (outcome.plan.owners_after[512:], outcome.warnings) == (list(FOUR.owners[512:]), ())


@pytest.mark.parametrize("seed", range(8))
def test_every_plan_ends_with_shards_in_their_regions(seed: int) -> None:
    rng, shard_map = random.Random(seed), random_map(seed)
    names = [rng.choice(("eu", "us", "")) for _ in shard_map.cells]
    usable = sorted({names[each] for each in shard_plan.open_cells(shard_map)} | {""})
    ranges = [(first, 128, name) for first in range(0, SHARDS, 128) if (name := rng.choice(usable))]
    shard_map = labeled(shard_map, names, *ranges)
    by_count = shard_plan.balance(shard_map)
    for plan in (by_count, planned(shard_map, [rng.expovariate(1) for _ in range(SHARDS)])[0].plan):
        owners = plan.owners_after
        assert set(owners) <= set(plan.open_cells)
        assert all(
            {names[each] for each in owners[first : first + count]} == {name} for first, count, name in ranges
        )
        assert plan.conflict(shard_map) == ""
    assert shard_plan.balance(applied(shard_map, by_count)).moves == ()


def test_unlabeled_shards_fill_up_the_cells_of_small_regions() -> None:
    shard_map = labeled(map_of([0] * SHARDS, 3), ("eu", "us", ""), (0, 600, "eu"), (600, 24, "us"))
    assert Counter(shard_plan.balance(shard_map).owners_after) == {0: 600, 1: 212, 2: 212}


def test_a_drain_keeps_shards_in_their_region() -> None:
    shard_map = labeled(FOUR, ("eu", "eu", "us", "us"), (0, 128, "eu"))
    owners = shard_plan.drain(shard_map, 0).owners_after
    assert (set(owners[:128]), Counter(owners)) == ({1}, {1: 384, 2: 320, 3: 320})


def test_a_new_label_makes_a_plan_stale() -> None:
    start = map_of([0] * SHARDS, 2)
    conflict = shard_plan.balance(start).conflict(labeled(start, ("eu", ""), (1000, 1, "eu")))
    assert conflict == "shard 1000 belongs in region eu, and cell 1 is not in it"


def test_kvctl_plans_only_with_reliable_figures() -> None:
    def plan(*flags: str) -> dict[str, object]:
        result = run_at(cells.endpoints, "shard", "plan", *flags, "-o", "json")
        return dict(json.loads(result.stderr)["error"] if result.exit_code else json.loads(result.stdout))

    with fake_cells() as cells:
        run_at(cells.endpoints, "cell", "add", "1", "10.0.1.1:7002")
        cells.usage, cells.period_s = {1: (1 << 21, 0), 5: (1 << 21, 0)}, 20
        assert "for only 20 s, since a move or a restart; try again in 40 s" in str(
            plan("--by=load")["message"]
        )
        assert plan("--by=load", "--min-period=20s")["moves"] == []
        assert plan("--by=bytes")["cells"] == [
            {"cell_id": 0, "before": 1 << 22, "after": 1 << 21},
            {"cell_id": 1, "before": 0, "after": 1 << 21},
        ]
        cells.is_counting = True
        assert plan("--by=bytes")["reason"] == "NOT_MEASURED"


def test_the_setup_in_the_guide_puts_every_shard_in_its_region(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    blocks = blocks_of(ROOT / "docs" / "operating" / "placement.md")
    (guide,) = (block.code for block in blocks if "cell label" in block.code)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("kvctl.sharding.moving.POLL_S", 0)
    with fake_cells() as cells:
        for cell_id in range(1, 5):
            run_at(cells.endpoints, "cell", "add", str(cell_id), f"10.0.{cell_id}.1:7002")
        for command in re.findall(r"\$ kvctl (.*)", guide):
            result = run_at(cells.endpoints, *command.split())
            assert result.exit_code == 0, result.output
        assert list(cells.map.owners) == [1 + shard // 256 for shard in range(SHARDS)]


def test_new_ids_are_distinct_and_in_their_region() -> None:
    with fake_cells() as cells:
        run_at(cells.endpoints, "cell", "add", "1", "10.0.1.1:7002")
        for first, region in ((0, "us"), (100, "eu"), (1000, "us")):
            cells.map.regions.add(first_shard=first, shard_count=24, region=region)
        ids = run_at(cells.endpoints, "shard", "new-id", "us", "--prefix=grüppe-", "-n", "50").stdout.split()
    assert len(set(ids)) == 50
    assert all(each.startswith("grüppe-") and not 24 <= shard_of(each) < 1000 for each in ids)
