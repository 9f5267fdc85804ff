"""The clock tells whether something is still held; and it is given back whoever is cancelled."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager, suppress

import grpc
import pytest

from kvraft.client import (
    Client,
    ClientClosed,
    Gateway,
    HeldLease,
    KeyRange,
    Leadership,
    LeaseLost,
    Lock,
    Put,
)
from kvraft.client.header import Header
from kvraft.client.leases import leases
from kvraft.client.leases.lease import Lease
from kvraft.client.leases.leases import Leases
from kvraft.client.leases.results import GrantLeaseResult
from kvraft.client.releases import Releases
from kvraft.client.wire.endpoint import Endpoint, answer
from kvraft.client.wire.failover import Failover
from kvraft.v1 import lease_pb2
from tests.cluster.support.harness import eventually
from tests.support.fakes.one_node import OneNode, one_node
from tests.support.fakes.skipping_loop import SkippingLoop

TTL_S = 60.0
PATIENCE_S = 60.0


class Clock:
    """Stands still until it is set."""

    def __init__(self) -> None:
        self.now_s = 1_000.0

    def __call__(self) -> float:
        return self.now_s


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(leases, "elapsed_s", clock)
    return clock


def with_client(scenario: Callable[[OneNode, Client], Awaitable[None]]) -> None:
    async def run() -> None:
        async with (
            asyncio.timeout(PATIENCE_S),
            one_node() as served,
            Client(served.endpoints, timeout_s=5.0) as client,
        ):
            served.node.lead()
            await client.sessions.register_device("bob", "phone")
            await scenario(served, client)

    asyncio.run(run())


Thing = HeldLease | Gateway | Lock | Leadership


@asynccontextmanager
async def lead(client: Client, ttl_s: float) -> AsyncGenerator[Leadership, None]:
    async with await client.election("e").campaign(b"v", ttl_s=ttl_s) as leadership:
        yield leadership


THINGS: dict[str, Callable[[Client, float], object]] = {
    "lease": lambda client, ttl_s: client.lease.hold(ttl_s),
    "gateway": lambda client, ttl_s: client.sessions.gateway("here", ttl_s),
    "lock": lambda client, ttl_s: client.lock("l", ttl_s=ttl_s),
    "leadership": lead,
}
each_thing = pytest.mark.parametrize("enter", THINGS.values(), ids=THINGS)


@each_thing
def test_lease_is_lost_after_its_ttl_even_if_the_loop_was_blocked(enter: Callable, clock: Clock) -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        told: list[str] = []
        with pytest.raises(LeaseLost):  # noqa: PT012 - at the end of the block
            async with enter(client, TTL_S) as held:
                held.when_lost(lambda: told.append("lost"))
                clock.now_s += TTL_S  # nothing else has run meanwhile
                assert held.lost.is_set()
                with pytest.raises(LeaseLost):
                    held.check()
                if isinstance(held, Lock | Leadership):
                    with pytest.raises(LeaseLost):
                        held.fencing_token  # noqa: B018 - it raises
                if isinstance(held, Gateway):
                    with pytest.raises(LeaseLost):
                        await held.open("bob", "phone")
                async with asyncio.timeout(1):
                    await held.lost.wait()
        await asyncio.sleep(0)  # a turn of the loop
        assert told == ["lost"]

    with_client(scenario)


@each_thing
def test_loss_callbacks_run_whenever_they_were_registered(enter: Callable, clock: Clock) -> None:
    """And whatever becomes of the others."""

    async def scenario(_: OneNode, client: Client) -> None:
        told: list[str] = []
        broken: list[object] = []
        asyncio.get_running_loop().set_exception_handler(
            lambda _, context: broken.append(context["exception"])
        )
        failure = RuntimeError("a fault of the application")

        def fail() -> None:
            raise failure

        with suppress(LeaseLost):
            async with enter(client, TTL_S) as held:
                held.when_lost(fail)
                held.when_lost(lambda: told.append("before"))
                clock.now_s += TTL_S
                held.when_lost(lambda: told.append("during"))
        held.when_lost(lambda: told.append("after"))
        await asyncio.sleep(0)
        assert (told, broken) == (["before", "during", "after"], [failure])

    with_client(scenario)


@each_thing
def test_lease_is_held_until_its_ttl_or_release(enter: Callable, clock: Clock) -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        async with enter(client, TTL_S) as held:
            clock.now_s += TTL_S * 0.99
            assert not held.lost.is_set()
            held.check()
        with pytest.raises(LeaseLost, match="was released"):
            held.check()

    with_client(scenario)


def test_lock_raises_lease_lost_after_the_loop_blocks_past_its_ttl() -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        with pytest.raises(LeaseLost):
            async with client.lock("l", ttl_s=1):
                time.sleep(1.1)  # noqa: ASYNC251 - it blocks the loop

    with_client(scenario)


@each_thing
def test_renewals_survive_cancellation_of_all_tasks(enter: Callable) -> None:
    async def scenario(served: OneNode, client: Client) -> None:
        async with enter(client, 1.0) as held:
            before, cancelled = len(served.node.log), 0

            async def renewed() -> bool:
                nonlocal cancelled
                for task in asyncio.all_tasks():
                    if task.get_name().startswith("lease ") and cancelled < 3:
                        task.cancel()
                        cancelled += 1
                return cancelled == 3 and len(served.node.log) > before + 2

            await eventually(renewed, "renewals after three cancelled ones")
            held.check()

    with_client(scenario)


@each_thing
def test_canceled_release_is_still_sent(enter: Callable) -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        entered = asyncio.Event()

        async def work() -> None:
            async with enter(client, TTL_S):
                entered.set()
                await asyncio.Event().wait()

        working = asyncio.create_task(work())
        await entered.wait()
        working.cancel()
        await asyncio.sleep(0)  # it leaves the block
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            if task is working or task.get_name() == "kvraft-release":
                task.cancel()
        with suppress(asyncio.CancelledError):
            await working

        async def is_given_back() -> bool:
            return (await client.lease.list()).leases == ()

        await eventually(is_given_back, "the revocation")
        assert (await client.kv.count(KeyRange())).count == 0

    with_client(scenario)


@each_thing
def test_closing_the_client_releases_held_leases(enter: Callable) -> None:
    async def scenario(served: OneNode, client: Client) -> None:
        other = Client(served.endpoints)
        with pytest.raises(LeaseLost):  # noqa: PT012 - at the end of the block
            async with enter(other, TTL_S) as held:
                await other.close()
                assert held.lost.is_set()
        assert (await client.lease.list()).leases == ()

    with_client(scenario)


def test_a_cancelled_release_outlives_its_block_until_the_client_is_closed() -> None:
    async def scenario(served: OneNode, client: Client) -> None:
        async def work() -> None:
            async with Client(served.endpoints) as own, own.lock("l", ttl_s=TTL_S):
                entered.set()
                await asyncio.Event().wait()

        entered = asyncio.Event()
        working = asyncio.create_task(work())
        await entered.wait()
        working.cancel()
        await asyncio.sleep(0)
        working.cancel()
        with suppress(asyncio.CancelledError):
            await working
        async with asyncio.timeout(2), client.lock("l"):
            pass

    with_client(scenario)


def test_a_watch_resumes_after_whole_revisions() -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        await client.kv.batch_write([Put(b"a", b""), Put(b"b", b"")])
        await client.kv.put(b"c", b"")
        async with aclosing(client.kv.watch(KeyRange(), start_revision=1).batches()) as batches:
            first = await anext(batches)
        assert len(first.events) == 2
        again = client.kv.watch(KeyRange(), start_revision=first.resume_revision)
        async with aclosing(again.batches()) as batches:
            assert [event.kv.key for event in (await anext(batches)).events] == [b"c"]

    with_client(scenario)


def test_a_client_that_is_closed_ends_a_watch_with_an_error_and_no_cancellation() -> None:
    async def scenario(served: OneNode, _: Client) -> None:
        other = Client(served.endpoints)
        await other.kv.put(b"a", b"")
        async with aclosing(other.kv.watch(KeyRange(), start_revision=1).batches()) as batches:
            await anext(batches)
            waiting = asyncio.create_task(anext(batches))
            await asyncio.sleep(0.05)
            await other.close()
            with pytest.raises(ClientClosed):
                await waiting

    with_client(scenario)


class SlowNodes:
    """Two nodes that renew a lease, and say so when they come to it. Time passes by waiting only."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, takes_s: dict[str, float]) -> None:
        self.asked: list[str] = []
        self._takes_s = takes_s
        monkeypatch.setattr(Endpoint, "unary", lambda endpoint, *call: self._renew(endpoint, call[2]))
        monkeypatch.setattr(Endpoint, "connect", lambda _: grpc.ChannelConnectivity.READY)

    async def _renew(self, endpoint: Endpoint, timeout_s: float) -> lease_pb2.KeepAliveLeaseResponse:
        self.asked.append(endpoint.address)
        await answer(asyncio.sleep(self._takes_s[endpoint.address]), timeout_s)
        return lease_pb2.KeepAliveLeaseResponse()

    def hold_for(self, span_s: float, ttl_s: float) -> bool:
        """Whether a lease is held after this time."""

        async def hold() -> bool:
            failover = Failover(list(self._takes_s), timeout_s=5)
            lease = HeldLease(Granting(), failover, Releases(5), ttl_s)
            lease._clock = asyncio.get_running_loop().time
            await lease.begin()
            await asyncio.sleep(span_s)
            return not lease.is_lost

        with asyncio.Runner(loop_factory=SkippingLoop) as runner:
            return runner.run(hold())


class Granting(Leases):
    """Grants at once, without a node."""

    def __init__(self) -> None:
        """Needs nothing."""

    async def grant(self, ttl_s: float, *, lease_id: int = 7) -> GrantLeaseResult:
        return GrantLeaseResult(Header(1, 1, 1, 1, 1), Lease(lease_id, ttl_s, ttl_s, 1))


def test_lease_survives_slow_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    """As they do when their disks are busy: each renewal is applied, and counts when that is heard."""
    assert SlowNodes(monkeypatch, {"a:1": 5.0, "b:1": 5.0}).hold_for(1_000, ttl_s=10)


def test_lease_survives_an_unresponsive_node(monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = SlowNodes(monkeypatch, {"a:1": 1e9, "b:1": 0.0})
    assert nodes.hold_for(1_000, ttl_s=10)
    assert nodes.asked[:3] == ["a:1", "b:1", "b:1"]


def test_a_lease_that_nobody_renews_is_lost_in_time(monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = SlowNodes(monkeypatch, {"a:1": 1e9, "b:1": 1e9})
    assert nodes.hold_for(9.9, ttl_s=10)
    assert not nodes.hold_for(10, ttl_s=10)
