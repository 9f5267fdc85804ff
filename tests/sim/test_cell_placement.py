"""Region labels in the shard map, and the load that cells count for each shard."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext

import pytest

from kvctl.sharding import weighted_plan
from kvctl.sharding.shard_usage import MEASURES
from kvraft.api.errors import RequestError
from kvraft.api.shards import SHARDS, shard_of
from kvraft.client import ShardMap
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.cells import directory
from kvraft.machine.cells.load import Rate, ShardLoad
from kvraft.machine.shards import HOME
from kvraft.node.cells import host
from kvraft.v1.cell_pb2 import CELL_STATE_DRAINING
from tests.sim.cells.site import CELLS, ThreeCells, batch, on_three_cells, send, succeeded
from tests.unit.rpc.fake_node import FakeNode


def rates_of(site: ThreeCells, cell_id: int, since_ms: int) -> list[Rate]:
    node = site.node(cell_id)
    return node.machine.load.rates(node.time_ms(), since_ms)


def test_labels_restrict_moves_drains_and_each_other() -> None:
    async def story(site: ThreeCells) -> None:
        async def change(refusal: str = "", **command: object) -> None:
            applied = host.apply(site.node(0).cells, 0, CellCommand(change_map=command))
            if refusal:
                with pytest.raises(RequestError, match=refusal):
                    await applied
            else:
                await applied

        def label(first: int, count: int, region: str) -> dict[str, object]:
            return {"first_shard": first, "shard_count": count, "region": region}

        await change("no open cell is in region eu", label_shards=label(0, 4, "eu"))
        await change("there is no cell 9", label_cell={"cell_id": 9, "region": "eu"})
        await change(label_cell={"cell_id": 1, "region": "eu"})
        for each in (label(0, 4, "eu"), label(4, 4, "eu"), label(2, 1, "")):
            await change(label_shards=each)
        await change("last open cell of region eu", label_cell={"cell_id": 1})
        await change("last open cell of region eu", set_state={"cell_id": 1, "state": CELL_STATE_DRAINING})

        site.hang(2, 5)
        move = {"first_shard": 2, "shard_count": 2, "destination": 2}
        await change("shard 3 belongs in region eu", begin=move)
        await change(begin=move | {"ignore_region": True})
        await change("shard 2 is moving to cell 2, which is not in region eu", label_shards=label(0, 8, "eu"))
        await change("another region are moving to cell 2", label_cell={"cell_id": 2, "region": "us"})
        await asyncio.sleep(15)
        copy = ShardMap.of(directory.read(site.node(2).state))
        assert copy.owners[2:4] == (2, 2)
        assert [(each.shards, each.region) for each in copy.regions] == [
            (range(2), "eu"),
            (range(3, 8), "eu"),
        ]
        assert copy.cells[1].region == "eu"

    on_three_cells(story)


@pytest.mark.parametrize("level", [5, 6])
@pytest.mark.parametrize(
    "label",
    [
        {"label_cell": {"cell_id": 2, "region": "us"}},
        {"label_shards": {"first_shard": 0, "shard_count": 2, "region": "eu"}},
    ],
    ids=["cell", "shards"],
)
def test_a_committed_move_does_not_block_labels_from_level_6(level: int, label: dict[str, object]) -> None:
    async def story() -> None:
        async def change(**command: object) -> None:
            await node.write(Command(cell={"change_map": command}).SerializeToString(), grows_state=False)

        node = FakeNode()
        node.machine_level = level
        await node.write(Command(cell={"join": {"secret": b"secret"}}).SerializeToString(), grows_state=False)
        await change(put_cell={"cell_id": 2, "members": [{"node_id": 1, "peer_address": "cell2:7002"}]})
        await change(put_cell={"cell_id": 1, "members": [{"node_id": 1, "peer_address": "cell1:7002"}]})
        await change(label_cell={"cell_id": 1, "region": "eu"})
        await change(label_shards={"first_shard": 0, "shard_count": 1, "region": "eu"})
        await change(begin={"first_shard": 0, "shard_count": 2, "destination": 2, "ignore_region": True})
        await change(commit=directory.read(node.state).moves[0].move_id)
        before = directory.read(node.state)
        with pytest.raises(RequestError, match="moving to cell 2") if level == 5 else nullcontext():
            await change(**label)
        after = directory.read(node.state)
        assert (after != before, after.moves) == (level == 6, before.moves)

    asyncio.run(story())


def test_each_kind_of_write_counts_once_and_a_new_leader_knows_it() -> None:
    async def story(site: ThreeCells) -> None:
        ann, bob, since_ms = site.user(1), site.user(2), site.node(0).time_ms() + 1_000
        await asyncio.sleep(12)
        await site.write(1, send(ann, "single"))
        await site.write(0, batch(send(ann, "a"), send(ann, "b"), Command(put={"key": b"k"})))
        await site.apply(0, register_device={"user_id": ann, "device_id": "tablet"})
        await site.write(0, send(bob, "c", ann, keep_history=True))  # with an effect for the sender's history
        await asyncio.sleep(1)
        site.world.cells[1].elect(0.1)
        counted = [
            {
                shard: rate.commands
                for shard, rate in enumerate(rates_of(site, each, since_ms))
                if rate.commands
            }
            for each in range(CELLS)
        ]
        assert counted == [{HOME: 1}, {shard_of(ann): 5}, {shard_of(bob): 1}]

        await site.move(ann, 2)
        await site.write(0, send(ann, "moved"))
        rates = rates_of(site, 2, since_ms)
        assert (rates[shard_of(ann)].commands, rates[shard_of(ann)].period_ms < 2_500) == (1, True)
        assert rates[shard_of(bob)].period_ms > 4_000

    on_three_cells(story)


def test_a_rate_covers_the_last_5_minutes_since_the_node_started() -> None:
    load = ShardLoad(0)
    for second in (*range(1_000, 1_100), *range(5_000, 5_100)):
        load.advance(second * 1_000)
        load.counts[7] += 3
    assert load.rates(5_100_000, 0)[7] == Rate(300, 300_000)
    assert load.rates(5_100_000, 5_050_000)[7].per_second == 3
    assert load.rates(5_100_000, 5_100_001)[7] == Rate(0, 0)
    assert load.rates(5_400_000, 0)[7] == Rate(0, 300_000)


def test_one_plan_evens_out_the_measured_load() -> None:
    async def story(site: ThreeCells) -> None:
        hot = [f"hot{number}" for number in range(8)]
        users = [*hot, site.user(1), site.user(2)]
        for user_id in hot:
            await site.apply(0, register_device={"user_id": user_id, "device_id": "phone"})

        async def measure() -> list[float]:
            since_ms = site.node(0).time_ms()
            await asyncio.sleep(10 - since_ms % 10_000 / 1_000)
            sends = [send(user_id, f"{since_ms}-{number}") for user_id in users for number in range(5)]
            assert all(map(succeeded, (await site.write(0, batch(*sends))).result.answers))
            await asyncio.sleep(1)
            cells = [rates_of(site, each, since_ms) for each in range(CELLS)]
            owners = directory.read(site.node(0).state).owners
            return [cells[owner][shard].per_second for shard, owner in enumerate(owners)]

        shard_map, rates = ShardMap.of(directory.read(site.node(0).state)), await measure()
        nothing = dict.fromkeys(range(CELLS), 0)
        weights = weighted_plan.Weights(MEASURES["load"], rates, nothing, [0] * SHARDS, nothing)
        assert weights.totals(shard_map.owners)[0] == pytest.approx(0.8 * sum(rates), rel=0.01)
        plan = weighted_plan.balance(shard_map, weights, 0.15).plan
        for move in plan.moves:
            await site.move_shards(move.shards, move.destination)
        rates = await measure()
        for cell_id in range(CELLS):
            load = sum(rate for rate, owner in zip(rates, plan.owners_after, strict=True) if owner == cell_id)
            assert load == pytest.approx(sum(rates) / CELLS, rel=0.25)

    on_three_cells(story)
