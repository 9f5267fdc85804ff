"""The order of overlapping batches of one stream in a sharded cluster."""

from __future__ import annotations

import asyncio
from itertools import count

import pytest

from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.users.queues import queues
from kvraft.node.cells.parts import ListOptions, Order, Stage
from kvraft.node.cells.retry import STALL_S
from tests.sim.cells.site import ThreeCells, batch, on_three_cells, send, succeeded

THROUGH_EACH_CELL = pytest.mark.parametrize("cell_id", [0, 2], ids=["another cell", "the users' cell"])


async def stream(
    site: ThreeCells, cell_id: int, *batches: Command, latency_s: float = 0.01, **options: object
) -> None:
    """Sends batches without waiting for each other, and checks that all commands succeed."""
    # Growing latencies commit a node's proposals in their order, as a replica does for one stream.
    site.world.latency_s = count(latency_s, 0.0001).__next__
    shared = ListOptions(Order(), **options)
    for answer in await asyncio.gather(*(site.write(cell_id, each, options=shared) for each in batches)):
        assert all(map(succeeded, answer.result.answers))


@THROUGH_EACH_CELL
def test_a_later_batch_does_not_overtake_a_send_that_was_skipped_for_too_much_work(
    cell_id: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story(site: ThreeCells) -> None:
        user_id = site.user(2)
        monkeypatch.setattr("kvraft.machine.machine.LIST_WORK_MAX", 1)
        batches = [batch(*(send(user_id, each) for each in names)) for names in ("123", "4", "56")]
        await stream(site, cell_id, *batches)
        assert site.queue(user_id) == list("123456")

    on_three_cells(story)


@THROUGH_EACH_CELL
def test_a_send_is_copied_to_a_device_whose_registration_had_to_wait(cell_id: int) -> None:
    async def story(site: ThreeCells) -> None:
        sender, peer = site.user(2), site.user(2, 1)
        await stream(
            site,
            cell_id,
            batch(send(peer, "first"), send(sender, "question")),
            batch(Command(user_data={"register_device": {"user_id": sender, "device_id": "laptop"}})),
            batch(send(peer, "reply", sender, copy_to_sender=True)),
        )
        copies = queues.live_after(site.node(2).state, sender, "laptop", 0, 0)
        assert [each.message.message_id for each in copies] == ["reply"]

    on_three_cells(story)


def test_a_batch_that_waits_for_a_slow_commit_of_its_own_cell_gets_no_interim_response() -> None:
    """One would tell the client to send more."""

    async def story(site: ThreeCells) -> None:
        user_id, reports = site.user(2), []
        batches = [batch(*(send(user_id, each) for each in names)) for names in ("12", "34", "56")]
        await stream(site, 2, *batches, latency_s=2 * STALL_S, on_progress=reports.append)
        assert reports == []

    on_three_cells(story)


def test_checking_a_waiting_batch_takes_linear_work(monkeypatch: pytest.MonkeyPatch) -> None:
    class CountingStage:
        reads = 0

        def __getattr__(self, name: str) -> Stage:
            self.reads += 1
            return Stage[name]

    async def story(site: ThreeCells) -> None:
        batches = [batch(*(send(site.user(2), f"{size} {n}") for n in range(size))) for size in (2, 100)]
        monkeypatch.setattr("kvraft.node.cells.parts.Stage", stages := CountingStage())
        await stream(site, 2, *batches, latency_s=2 * STALL_S, on_progress=lambda _: None)
        assert 100 < stages.reads < 1_000

    on_three_cells(story)


def test_a_batch_that_waits_behind_one_for_a_dead_cell_gets_an_interim_response() -> None:
    """Otherwise the client would count it as in flight, and hold back its calls for other users."""

    async def story(site: ThreeCells) -> None:
        user_id, order, reports = site.user(2), Order(), []
        site.hang(1, 10)
        first = batch(send(user_id, "1", site.user(1), copy_to_sender=True))
        site.write(2, first, options=ListOptions(order))
        site.write(2, batch(send(user_id, "2")), options=ListOptions(order, on_progress=reports.append))
        await asyncio.sleep(2 * STALL_S)
        assert reports == [[None]]

    on_three_cells(story)
