"""Callers of an overloaded gateway do not harm each other. These tests run in virtual time."""

from __future__ import annotations

import asyncio
import itertools
import random
from collections import Counter
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from kvraft.client.errors import Unavailable
from kvraft.gateway.slots import Slot, Slots
from kvraft.proxy.admission import Admission, Kind
from kvraft.proxy.problems import Overloaded
from tests.sim.cells.virtual_loop import VirtualLoop

TIMEOUT_S = 5.0
RATE = 200
"""Requests per second that the cluster serves."""


class LoadedGateway:
    """A gateway in front of a cluster with one healthy cell and one that is down."""

    def __init__(self) -> None:
        self.slots = Slots(Admission(rng=random.Random(1)))
        self.outcomes = Counter[tuple[str, str]]()
        """By group of callers and outcome."""
        self.tasks: list[asyncio.Task[Any]] = []
        self._busy_until_s = 0.0
        self._numbers = itertools.count()

    async def call(self, token: str, request: object, timeout_s: float | None = None) -> str:
        group, loop = token.rstrip("0123456789"), asyncio.get_running_loop()
        try:
            with Slot(self.slots) as slot:
                left_s = await slot.acquire(token, request, Kind.ORDINARY, timeout_s) or TIMEOUT_S
                if group != "down":
                    self._busy_until_s = max(self._busy_until_s, loop.time()) + 1 / RATE
                if group == "down" or self._busy_until_s - loop.time() > left_s:
                    await asyncio.sleep(left_s)
                    raise Unavailable("", reason="NO_LEADER")
                await asyncio.sleep(self._busy_until_s - loop.time())
            outcome = "ok"
        except Overloaded:
            outcome = "refused"
        except Unavailable:
            outcome = "timed out"
        self.outcomes[group, outcome] += 1
        return outcome

    def start(self, work: Coroutine[Any, Any, Any]) -> None:
        self.tasks.append(asyncio.create_task(work))

    async def offer(
        self, group: str, callers: int, rate: int, seconds: int, timeout_s: float | None = None
    ) -> None:
        for index in range(rate * seconds):
            self.start(self.call(f"{group}{index % callers}", next(self._numbers), timeout_s))
            await asyncio.sleep(1 / rate)

    async def page(self, token: str) -> None:
        """Retries each request at once until it succeeds."""
        for request in self._numbers:
            while await self.call(token, request) != "ok":  # noqa: ASYNC110
                await asyncio.sleep(0.001)  # a round trip


def run(story: Callable[[LoadedGateway], Coroutine[Any, Any, None]]) -> LoadedGateway:
    """Runs a story, cancels what is left of it, and checks that every slot was returned."""
    site = LoadedGateway()

    async def whole() -> None:
        await story(site)
        for task in site.tasks:
            task.cancel()
        await asyncio.sleep(3)

    loop = VirtualLoop()
    try:
        loop.run_until_complete(whole())
    finally:
        loop.close()
    assert (site.slots.admission.in_flight, site.slots.admission.queued, site.slots.held) == (0, 0, {})
    assert all(task.cancelled() or task.exception() is None for task in site.tasks)
    return site


@pytest.mark.parametrize("timeout_s", [None, 2.0])
def test_at_three_times_the_capacity_admitted_calls_meet_their_deadline(timeout_s: float | None) -> None:
    site = run(lambda site: site.offer("user", 500, 3 * RATE, 10, timeout_s))
    assert site.outcomes["user", "ok"] > 0.8 * RATE * 10


def test_pages_that_retry_at_once_cause_few_refusals() -> None:
    async def story(site: LoadedGateway) -> None:
        for index in range(2_000):
            site.start(site.page(f"page{index}"))
        await asyncio.sleep(20)

    site = run(story)
    assert site.outcomes["page", "ok"] > 0.8 * RATE * 20
    assert site.outcomes["page", "timed out"] == 0
    assert site.outcomes["page", "refused"] < 2_000 * 20 / 3, "less than one per page in 3 s"


def test_one_caller_cannot_take_the_slots_of_others() -> None:
    async def story(site: LoadedGateway) -> None:
        await asyncio.gather(site.offer("flood", 1, 5 * RATE, 6), site.offer("user", 100, RATE // 4, 6))
        await asyncio.sleep(3)

    site = run(story)
    assert site.outcomes["user", "ok"] == RATE // 4 * 6
    assert site.outcomes["flood", "ok"] > RATE // 2 * 6


@pytest.mark.parametrize("callers", [1, 1_000])
def test_a_cell_that_is_down_does_not_block_the_others(callers: int) -> None:
    async def story(site: LoadedGateway) -> None:
        await asyncio.gather(site.offer("down", callers, RATE, 8), site.offer("user", 100, RATE // 2, 8))
        await asyncio.sleep(0.5)

    assert run(story).outcomes["user", "ok"] == RATE // 2 * 8


def test_the_retries_of_many_users_of_a_cell_that_is_down_yield_to_others() -> None:
    async def story(site: LoadedGateway) -> None:
        for index in range(2_000):
            site.start(site.page(f"down{index}"))
        await asyncio.sleep(20)
        await site.offer("user", 100, RATE // 2, 5)
        await asyncio.sleep(0.5)

    assert run(story).outcomes["user", "ok"] == RATE // 2 * 5


def test_a_request_whose_deadline_passes_in_the_queue_never_starts() -> None:
    async def story(site: LoadedGateway) -> None:
        await site.offer("user", 500, 3 * RATE, 1)
        assert await site.call("late", 0, timeout_s=0.1) == "refused"

    run(story)


def test_held_clients_return_as_soon_as_the_overload_ends() -> None:
    async def story(site: LoadedGateway) -> None:
        async def retry(token: str) -> None:
            while await site.call(token, 0) != "ok":  # noqa: ASYNC110
                await asyncio.sleep(0.5)

        async with asyncio.timeout(1.25 * 3_000 / RATE):
            await asyncio.gather(*(retry(f"page{index}") for index in range(3_000)))

    run(story)


def test_a_patient_burst_is_served_beside_a_flood() -> None:
    async def story(site: LoadedGateway) -> None:
        site.start(site.offer("flood", 1_000, 2 * RATE, 14))
        await asyncio.sleep(6)
        served = site.outcomes["flood", "ok"]
        await asyncio.gather(*(site.call(f"patient{each}", each, 60) for each in range(3 * RATE)))
        assert site.outcomes["flood", "ok"] - served >= site.outcomes["patient", "ok"] / 2

    site = run(story)
    assert site.outcomes["patient", "ok"] == 3 * RATE
    assert site.slots.refused == site.outcomes["flood", "refused"] + site.outcomes["patient", "refused"] > 0


@pytest.mark.parametrize("hasty_timeout_s", [0.15, None])
def test_a_request_that_may_wait_under_4_s_is_not_refused_for_hasty_ones(
    hasty_timeout_s: float | None,
) -> None:
    async def story(site: LoadedGateway) -> None:
        site.start(site.offer("hasty", 1_000, RATE // 10, 8, hasty_timeout_s))
        await site.offer("patient", 1_000, 4 * RATE, 1, 7.9)
        await site.offer("patient", 1_000, RATE * 3 // 4, 5, 7.9)
        await asyncio.sleep(8)

    site = run(story)
    assert site.outcomes["patient", "ok"] == 4 * RATE + 5 * (RATE * 3 // 4)
