"""A call may be cancelled wherever it waits: nobody else notices, and nothing stays behind."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterable, Awaitable, Generator
from contextlib import aclosing, suppress
from typing import Any

import grpc
import pytest

from kvraft.client import Client, KeyRange
from kvraft.client.wire.endpoint import answer, failed
from tests.support.fakes.one_node import OneNode, one_node
from tests.unit.client.test_every_method import ASYNC, Found, required, use

PATIENCE_S = 30.0
SO_FAR = {
    "kv.watch": {"start_revision": 1},
    "sessions.watch": {"lease_id": 0, "user_ids": ["bob"], "from_revision": 1},
}
"""What makes a call end that would wait for something new."""


class CancelledAt:
    """Awaits a call, and cancels its task when the call waits for the nth time (from 0)."""

    def __init__(self, call: Awaitable[object], n: int) -> None:
        self._call = call
        self._n = n
        self.was_reached = False

    def __await__(self) -> Generator[Any, None, None]:
        steps = self._call.__await__()
        error: BaseException | None = None
        for count in itertools.count():
            try:
                waited = next(steps) if error is None else steps.throw(error)  # type: ignore[attr-defined]
            except StopIteration:
                return
            if count == self._n:
                self.was_reached = True
                task = asyncio.current_task()
                assert task is not None
                task.cancel()
            error = None
            try:
                yield waited
            except BaseException as thrown:  # noqa: BLE001 - the call gets it
                error = thrown


async def once(made: Any) -> None:
    """Does what was asked for, and leaves it in good order."""
    if isinstance(made, AsyncIterable) and not isinstance(made, Awaitable):
        async with aclosing(aiter(made)) as items:  # type: ignore[type-var]
            await anext(items, None)
    else:
        await use(made)


async def cancel_everywhere(method: Found, client: Client, endpoint: str) -> int:
    """Returns in how many places it was cancelled."""
    call = method.of(client)
    given = required(call) | SO_FAR.get(str(method), {})
    if "endpoint" in given:
        given["endpoint"] = endpoint
    for n in itertools.count():
        cancelled = CancelledAt(once(call(**given)), n)

        async def run(cancelled: CancelledAt = cancelled) -> None:
            await cancelled

        [ended] = await asyncio.gather(asyncio.create_task(run()), return_exceptions=True)
        if not cancelled.was_reached:
            return n
        assert ended is None or isinstance(ended, asyncio.CancelledError), (str(method), n, ended)
        assert (await client.kv.get(b"alive")).kv is not None, (str(method), n)
    raise AssertionError


async def prepare(client: Client) -> None:
    """What the calls are about is there."""
    await client.kv.put(b"alive", b"")
    for user_id in ("k", "bob"):
        await client.sessions.register_device(user_id, "k")
    lease = await client.lease.grant(60)
    await client.sessions.open("bob", "k", lease.lease_id)
    for _ in range(3):
        await client.messages.send("bob", to="k", text="hi")


def tasks_of_the_library() -> set[asyncio.Task[object]]:
    return {task for task in asyncio.all_tasks() if task.get_name().startswith(("kvraft", "lease"))}


async def lease_ids(client: Client) -> set[int]:
    page = await client.lease.list(page_size=1_000)
    assert not page.next_page_token
    return {lease.lease_id for lease in page.leases}


async def check(method: Found, served: OneNode, other: Client) -> None:
    await prepare(other)
    leases = await lease_ids(other)
    tasks = tasks_of_the_library()
    client = Client(served.endpoints)
    assert await cancel_everywhere(method, client, served.endpoints), f"{method} waits for nothing"
    await client.close()
    assert tasks_of_the_library() <= tasks, f"{method} left a task behind"
    if method.name not in ("grant", "open"):
        assert await lease_ids(other) <= leases, f"{method} left a lease behind"
        assert (await other.kv.count(KeyRange.prefix(b"kvraft/"))).count == 0, f"{method} left a key behind"


@pytest.mark.acceptance
def test_every_call_may_be_cancelled_wherever_it_waits() -> None:
    async def run() -> None:
        async with one_node() as served, Client(served.endpoints) as other:
            served.node.lead()
            for method in ASYNC:
                async with asyncio.timeout(PATIENCE_S):
                    await check(method, served, other)

    asyncio.run(run())


@pytest.mark.parametrize("fails", [True, False])
def test_a_cancellation_that_grpc_suppresses_is_raised(fails: bool) -> None:
    """A gRPC call that ends while it is being cancelled reports its own outcome, not the cancellation."""

    async def call() -> None:
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        if fails:
            raise failed(grpc.StatusCode.UNAVAILABLE, "connection refused")

    async def scenario() -> None:
        task = asyncio.create_task(answer(call(), PATIENCE_S))
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait((task,))
        assert task.cancelled()

    asyncio.run(scenario())
