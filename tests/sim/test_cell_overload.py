"""What callers get from one hot owner in another cell."""

from __future__ import annotations

import asyncio
from collections import Counter
from itertools import count

import pytest

from kvraft.api.errors import RequestError
from kvraft.internal.v1.command_pb2 import Command
from kvraft.node.cells import frames
from kvraft.node.cells.parts import ListOptions, Order
from kvraft.node.cells.router import answers_of, reason_of
from kvraft.node.settings import NodeSettings
from kvraft.node.writes.proposals import Proposals
from kvraft.node.writes.waiter import NO_DEADLINE_MS, Requester, Waiter
from tests.sim.cells.cluster import Node
from tests.sim.cells.site import ThreeCells, batch, on_three_cells, send

HOT = ThreeCells.user(1)
COST_S, WORK = 0.04, 4_000
"""Of one send, as to a large group."""
WINDOW_ITEMS = frames.WINDOW_ITEMS


class SlowReplica:
    """Gives a simulated node the production window and backlog, and a limited capacity."""

    def __init__(self, node: Node) -> None:
        self._node, self._groups = node, asyncio.Queue()
        node.proposals, node.submit = Proposals(NodeSettings(), first_group_id=1), self._submit
        node.world.spawn(self._expire())
        node.world.spawn(self._apply())

    def _submit(self, command: bytes, *, now_ms: int, on_answer, requester=None, **_: object) -> None:
        work = WORK * (len(Command.FromString(command).list.commands) or 1) if requester else 1
        self._node.proposals.accept(Waiter(command, True, now_ms, on_answer, work, requester=requester))
        self._node.world.loop.call_soon(self._propose)

    def _propose(self) -> None:
        while self._node.proposals.has_waiting:
            self._groups.put_nowait(self._node.proposals.take_group(1, self._node.now_ms()))

    async def _expire(self) -> None:
        while True:
            await asyncio.sleep(0.1)
            self._node.proposals.expire(self._node.now_ms(), 0)

    async def _apply(self) -> None:
        node = self._node
        while group := await self._groups.get():
            await asyncio.sleep(sum(each.work for each in group.waiters) / WORK * COST_S)
            node.proposals.applied(group.group_id, [node.cell.commit(each) for each in group.commands])
            node.proposals.advance(node.now_ms(), group.given_ms, 0)
            self._propose()


class Callers:
    """Clients of one node of cell 0."""

    def __init__(self, site: ThreeCells, node: Node) -> None:
        self._site, self._node, self._ids = site, node, count()
        self.outcomes = Counter[str]()
        """The sends by reason, or "served" or "late" for a result before or after the deadline."""
        self.refusals = 0

    def write(self, timeout_ms: int, sends: int = 1, order: Order | None = None) -> None:
        """A batch has the deadline of its last call. Its first call began up to 250 ms earlier."""
        deadline_ms = min(self._node.now_ms() + timeout_ms, NO_DEADLINE_MS)
        commands = [send(HOT, str(next(self._ids))) for _ in range(sends)]

        def on_answer(outcome) -> None:
            if isinstance(outcome, RequestError):
                self.outcomes[outcome.reason.name] += sends
                self.refusals += 1
                return
            for position, answer in enumerate(reversed(answers_of(outcome))):
                assert reason_of(answer) is None
                is_late = self._node.now_ms() >= deadline_ms - 250 * position / sends
                self.outcomes["late" if is_late else "served"] += 1

        command = batch(*commands) if sends > 1 else commands[0]
        self._node.write(
            command.SerializeToString(),
            on_answer,
            options=ListOptions(order),
            requester=Requester("app", deadline_ms),
        )


def play(story, *, is_at_follower: bool = False) -> None:
    async def whole(site: ThreeCells) -> None:
        SlowReplica(site.node(1))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(frames, "WINDOW_ITEMS", WINDOW_ITEMS)
            await story(site, Callers(site, site.world.cells[0].nodes[is_at_follower]))

    on_three_cells(whole, has_network=True)


def counted(site: ThreeCells) -> int:
    nodes = [node for cell in site.world.cells for node in cell.nodes]
    return sum(sum(node.proposals.overload.refusals.values()) for node in nodes)


@pytest.mark.parametrize(
    ("streams", "sends", "is_at_follower"),
    [(4, 5, False), (1, 18, False), (8, 1, False), (0, 1, False), (0, 1, True)],
    ids=["libraries", "one library", "devices", "unary calls", "unary calls at a follower"],
)
def test_half_of_the_capacity_is_useful_at_six_times_the_load(streams, sends, is_at_follower) -> None:
    async def story(site: ThreeCells, callers: Callers) -> None:
        orders, interval_s = [Order() for _ in range(streams)] or [None], sends * COST_S / 6
        served, links = [], site.world.network.links
        links[0, 1].latency_s = links[1, 0].latency_s = 0.075  # as between busy nodes
        for seconds in (3, 5):
            for number in range(int(seconds / interval_s)):
                callers.write(2_000, sends, orders[number % len(orders)])
                await asyncio.sleep(interval_s)
            served.append(callers.outcomes["served"])
        assert served[1] - served[0] >= 0.5 * 5 / COST_S
        await asyncio.sleep(3)
        assert set(callers.outcomes) <= {"served", "late", "OVERLOADED"}
        assert len(site.queue(HOT)) == callers.outcomes["served"] + callers.outcomes["late"]
        assert counted(site) == callers.refusals

    play(story, is_at_follower=is_at_follower)


@pytest.mark.parametrize("is_ordered", [False, True])
def test_a_forwarded_write_waits_as_long_as_its_caller(is_ordered: bool) -> None:
    async def story(site: ThreeCells, callers: Callers) -> None:
        stream, order = site.node(0).cells.frames.streams[1], Order() if is_ordered else None
        for _ in range(150):
            callers.write(15_000, order=order)
        await asyncio.sleep(15)
        assert callers.outcomes == {"served": 150}
        assert not stream.is_retired
        assert counted(site) == 0

    play(story)


@pytest.mark.parametrize(
    ("queue_timeout_ms", "timeout_ms", "is_refused"),
    [(1_000, NO_DEADLINE_MS, True), (0, NO_DEADLINE_MS, False), (1_000, 15_000, False)],
)
def test_the_queue_timeout_limits_only_writes_without_a_deadline(
    queue_timeout_ms: int, timeout_ms: int, is_refused: bool
) -> None:
    async def story(site: ThreeCells, callers: Callers) -> None:
        site.node(0).settings, order = NodeSettings(queue_timeout_ms=queue_timeout_ms), Order()
        for _ in range(60):
            callers.write(timeout_ms, order=order)
        await asyncio.sleep(1.5 if is_refused else 15)
        served = len(site.queue(HOT))
        assert callers.outcomes == Counter(served=served, OVERLOADED=60 - served)
        assert 0.5 / COST_S < served < 60 if is_refused else served == 60
        assert counted(site) == callers.refusals

    play(story)


def test_a_long_wait_does_not_hide_that_the_other_cell_hangs() -> None:
    async def story(site: ThreeCells, callers: Callers) -> None:
        stream = site.node(0).cells.frames.streams[1]
        for _ in range(300):
            callers.write(60_000)
        await asyncio.sleep(8)
        assert not stream.ended.is_set()
        for node in site.world.cells[1].nodes:
            site.world.network.separate(site.node(0), node)
        await asyncio.sleep(frames.LATE_S + 1)
        assert stream.ended.is_set()

    play(story)


def test_writes_that_wait_for_a_hung_cell_show_no_overload() -> None:
    async def story(site: ThreeCells, callers: Callers) -> None:
        for node in site.world.cells[1].nodes:
            site.world.network.separate(site.node(0), node)
        order = Order()
        for _ in range(5):
            callers.write(2_000, order=order)
        await asyncio.sleep(15)
        assert callers.refusals == 5
        assert "OVERLOADED" not in callers.outcomes

    play(story)
