"""The courier reads the index of channels only where entries may wait, and still finds all of them."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.machine.results import Answer, Failed
from kvraft.machine.users.core import outbox
from kvraft.node.cells import courier, holds, host, urgent
from tests.sim.cells.links import Links
from tests.sim.cells.site import ThreeCells, batch, on_three_cells, send

ANN, BOB = ThreeCells.user(0), ThreeCells.user(1)


@pytest.fixture(autouse=True)
def _only_couriers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(urgent, "deliver", lambda *_: asyncio.sleep(0))
    monkeypatch.setattr(Links, "stream_frames", lambda *_: asyncio.sleep(0))


async def post(site: ThreeCells, count: int) -> None:
    """Has Bob's cell post the copies of Ann's messages."""
    await site.write(1, batch(*(send(BOB, str(each), ANN, keep_history=True) for each in range(count))))


def is_drained(site: ThreeCells) -> bool:
    return not any(next(outbox.waiting(cell.state), None) for cell in site.world.cells)


def test_one_effect_costs_one_scan_and_an_idle_courier_none(monkeypatch: pytest.MonkeyPatch) -> None:
    scanned = []

    def waiting(state, *destinations: range):
        scanned.append(destinations)
        return outbox.waiting(state, *destinations)

    async def story(site: ThreeCells) -> None:
        await asyncio.sleep(5)
        monkeypatch.setattr(courier, "outbox", SimpleNamespace(waiting=waiting, entries=outbox.entries))
        await post(site, 1)
        await asyncio.sleep(5)
        assert is_drained(site)
        ((run,),) = scanned
        assert shard_of(ANN) in run

    on_three_cells(story)


@pytest.mark.parametrize("limit", ["ENTRIES_MAX", "BYTES_MAX", "CHANNEL_ENTRIES_MAX"])
def test_effects_beyond_one_batch_are_sent_without_a_new_trigger(limit: str) -> None:
    async def story(site: ThreeCells) -> None:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(courier, "ENTRIES_MAX", 1_000)
            patch.setattr(courier, "CHANNEL_ENTRIES_MAX", 200)
            patch.setattr(courier, limit, 2)
            await post(site, 7)
            assert not is_drained(site)
            await asyncio.sleep(2)
        assert is_drained(site)

    on_three_cells(story)


@pytest.mark.parametrize("event", ["nothing", "an election", "the source moves", "the destination moves"])
def test_an_effect_for_a_cell_that_hangs_is_found_again(event: str) -> None:
    async def story(site: ThreeCells) -> None:
        await site.move(ANN, 2)
        site.world.cut_until_s[1, 2] = site.now_s() + 6
        await site.write(2, send(BOB, "1", ANN, keep_history=True))
        assert not is_drained(site)
        if event == "an election":
            site.world.cells[1].elect(0.3)
        elif event != "nothing":
            await site.move(BOB if event == "the source moves" else ANN, 0)
        await asyncio.sleep(8)
        assert is_drained(site)

    on_three_cells(story)


@pytest.mark.parametrize("kind", ["deliver", "confirm"])
def test_refused_part_of_an_effect_batch_is_retried(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    refused = []

    async def refuse_last(cells, cell_id: int, commands: list[CellCommand], **options: bool) -> list[Answer]:
        if refused or not commands[-1].HasField(kind):
            return await host.apply_all(cells, cell_id, commands, **options)
        refused.append(commands[-1])
        return [*await host.apply_all(cells, cell_id, commands[:-1]), Answer(0, Failed(Reason.SHARD_MOVING))]

    async def story(site: ThreeCells) -> None:
        await asyncio.sleep(5)
        monkeypatch.setattr(courier, "apply_all", refuse_last)
        await site.write(
            1, batch(*(send(site.user(1, each), "1", ANN, keep_history=True) for each in (0, 1)))
        )
        await asyncio.sleep(2)
        assert refused
        assert is_drained(site)

    on_three_cells(story)


def test_a_map_that_was_only_read_from_cell_0_redirects_waiting_effects() -> None:
    async def story(site: ThreeCells) -> None:
        await site.move(ANN, 2)
        await asyncio.sleep(5)
        site.world.cut_until_s[1, 2] = site.world.cut_until_s[0, 1] = site.now_s() + 60
        await site.write(2, send(BOB, "1", ANN, keep_history=True))
        await site.move(ANN, 0)
        await site.node(1).cells.refresh_map()
        await asyncio.sleep(2)
        assert is_drained(site)

    on_three_cells(story)


def test_a_step_of_a_move_may_reveal_effects_for_any_shard() -> None:
    async def story(site: ThreeCells) -> None:
        cells, unused = site.node(1).cells, 99
        assert [cells.take_posted(unused), cells.take_posted(unused)] == [None, set()]
        await site.move(BOB, 2)
        assert cells.take_posted(unused) is None

    on_three_cells(story)


@pytest.mark.parametrize("end", ["release", "expiry"])
def test_a_backlog_is_not_proposed_until_a_backup_ends(end: str, monkeypatch: pytest.MonkeyPatch) -> None:
    proposed = []

    async def record(cells, cell_id: int, commands: list[CellCommand], **options: bool) -> list[Answer]:
        proposed.extend(each.deliver.seq for each in commands if each.deliver.seq)  # a probe has none
        return await host.apply_all(cells, cell_id, commands, **options)

    async def story(site: ThreeCells) -> None:
        await asyncio.sleep(5)
        monkeypatch.setattr(courier, "apply_all", record)
        shard_map = await holds.hold(site.node(0).cells, 1, 10_000)
        for number in range(20):
            await site.write(1, send(BOB, str(number), ANN, keep_history=True))
            await asyncio.sleep(0.1)
        assert len(proposed) == 0
        if end == "release":
            assert await holds.release(site.node(0).cells, shard_map, 1)
        await asyncio.sleep(1 if end == "release" else 10)
        assert is_drained(site)
        assert len(proposed) in (20, 40)  # the source may resume just before the destination

    on_three_cells(story)
