"""Admission control in virtual time, in front of a server of fixed capacity."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Iterator
from functools import partial

import pytest

from kvraft.proxy.admission import Admission, Kind
from tests.sim.cells.virtual_loop import VirtualLoop

CLIENT_TIMEOUT_S = 5.0
KINDS = {"established": Kind.ORDINARY, "new": Kind.SET_UP, "bulk": Kind.BULK, "follow-up": Kind.FOLLOW_UP}


@pytest.fixture
def loop() -> Iterator[VirtualLoop]:
    loop = VirtualLoop()
    yield loop
    loop.close()


def run_for(loop: VirtualLoop, seconds: float) -> None:
    loop.run_until_complete(asyncio.sleep(seconds))


class Server:
    """Serves `rate` requests per second, in order."""

    def __init__(self, loop: VirtualLoop, rate: float) -> None:
        self.loop, self.rate = loop, rate
        self.admission = Admission(rng=random.Random(1))
        self.busy_until_s = 0.0
        self.served: list[tuple[str, float, float]] = []
        """The kind, arrival and latency of each request."""
        self.refused: list[tuple[float, float, float]] = []
        """The arrival, latency and retry delay of each request."""

    def offer(self, rate: float, seconds: float, kind: str = "established") -> None:
        for index in range(int(rate * seconds)):
            self.loop.call_later(index / rate, self.request, kind)

    def request(self, kind: str = "established", *, repeats: bool = False, retries: bool = False) -> None:
        arrived_s = self.loop.time()

        def start() -> None:
            self.busy_until_s = max(self.busy_until_s, self.loop.time()) + 1 / self.rate
            self.loop.call_at(self.busy_until_s, finish)

        def finish() -> None:
            self.served.append((kind, arrived_s, self.loop.time() - arrived_s))
            self.admission.release()
            if repeats:
                self.request(kind, repeats=True)

        def refuse(retry_after_s: float) -> None:
            self.refused.append((arrived_s, self.loop.time() - arrived_s, retry_after_s))
            if retries:
                self.loop.call_later(retry_after_s, partial(self.request, kind, retries=True))

        self.admission.submit(start, refuse, kind=KINDS[kind])


def test_at_three_times_the_capacity_work_completes_and_the_excess_is_refused_at_once(
    loop: VirtualLoop,
) -> None:
    server = Server(loop, 200)
    server.offer(600, 20)
    run_for(loop, 20)
    assert sum(latency_s < CLIENT_TIMEOUT_S for _, _, latency_s in server.served) > 0.95 * 200 * 20
    assert max(latency_s for _, arrived_s, latency_s in server.served if arrived_s > 10) < 1.5
    assert {latency_s for arrived_s, latency_s, _ in server.refused if arrived_s > 10} == {0}
    run_for(loop, 5)
    assert len(server.served) + len(server.refused) == 600 * 20
    assert (server.admission.in_flight, server.admission.queued) == (0, 0)


def test_a_thousand_callers_of_a_fast_cluster_are_all_in_flight(loop: VirtualLoop) -> None:
    server = Server(loop, 5_000)
    for _ in range(1_000):
        loop.call_soon(partial(server.request, repeats=True))
    run_for(loop, 2)
    assert (server.refused, server.admission.in_flight) == ([], 1_000)


def test_requests_outlast_a_leader_election_and_start_oldest_first(loop: VirtualLoop) -> None:
    server = Server(loop, 2_000)
    server.busy_until_s = 1.5
    server.offer(500, 3)
    run_for(loop, 4)
    arrivals = [arrived_s for _, arrived_s, _ in server.served]
    assert (len(arrivals), arrivals) == (1_500, sorted(arrivals))


def test_waiters_are_refused_when_nothing_completes(loop: VirtualLoop) -> None:
    server = Server(loop, 1)
    server.busy_until_s = 60
    server.offer(100, 2)
    run_for(loop, 5)
    assert len(server.refused) + server.admission.in_flight == 200
    assert max(latency_s for _, latency_s, _ in server.refused) < CLIENT_TIMEOUT_S / 2


@pytest.mark.parametrize("kind", ["new", "bulk"])
def test_a_flood_yields_to_established_work_and_is_not_starved(loop: VirtualLoop, kind: str) -> None:
    server = Server(loop, 200)
    server.offer(100, 10)
    server.offer(1_000, 10, kind)
    run_for(loop, 15)
    assert Counter(each for each, _, _ in server.served)["established"] == 1_000

    server = Server(loop, 200)
    server.offer(1_000, 10)
    server.offer(25, 10, kind)
    run_for(loop, 15)
    assert Counter(each for each, _, _ in server.served)[kind] == 250


def test_a_flood_of_new_work_does_not_keep_admitted_work_from_finishing(loop: VirtualLoop) -> None:
    server = Server(loop, 200)
    server.offer(600, 10)
    server.offer(100, 10, "follow-up")
    run_for(loop, 15)
    assert Counter(each for each, _, _ in server.served)["follow-up"] == 1_000


def test_ten_thousand_returning_clients_spread_out(loop: VirtualLoop) -> None:
    server = Server(loop, 500)
    for _ in range(10_000):
        loop.call_soon(partial(server.request, "new", retries=True))
    run_for(loop, 40)
    assert len(server.served) == 10_000
    assert len(server.refused) < 15_000
    assert all(1 <= retry_after_s <= 30 for _, _, retry_after_s in server.refused)


def test_queued_requests_may_release_their_slots_synchronously(loop: VirtualLoop) -> None:
    admission, refused = Admission(limit_min=1, limit_max=1), list[float]()

    async def drain() -> None:
        assert admission.try_acquire()
        for _ in range(5_000):
            admission.submit(admission.release, refused.append)
        admission.release()

    loop.run_until_complete(drain())
    assert (refused, admission.in_flight, admission.queued) == ([], 0, 0)
