"""What holds a lease is entered once, by whichever task or thread is first: others are told what to do."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any

import pytest

from kvraft.client import Client, SyncClient
from tests.support.fakes.one_node import one_node

ENTERED: dict[str, Callable[[Any], Any]] = {
    "lease": lambda client: client.lease.hold(),
    "gateway": lambda client: client.sessions.gateway("here:1"),
    "lock": lambda client: client.lock("l"),
}
each_kind = pytest.mark.parametrize("make", ENTERED.values(), ids=ENTERED)


def with_endpoints(scenario: Callable[[str], Awaitable[None]]) -> None:
    async def run() -> None:
        async with asyncio.timeout(20), one_node() as served:
            served.node.lead()
            await scenario(served.endpoints)

    asyncio.run(run())


@each_kind
def test_only_one_task_can_enter_a_lease_context(
    make: Callable[[Client], AbstractAsyncContextManager[Any]],
) -> None:
    async def scenario(endpoints: str) -> None:
        async with Client(endpoints) as client:
            entered = make(client)

            async def enter() -> int:
                async with entered as held:
                    return int(held.lease_id)

            ends = await asyncio.gather(enter(), enter(), enter(), return_exceptions=True)
            assert Counter(map(type, ends)) == {int: 1, RuntimeError: 2}
            with pytest.raises(RuntimeError, match="create one for each"):
                await enter()

    with_endpoints(scenario)


@each_kind
def test_only_one_thread_can_enter_a_lease_context(
    make: Callable[[SyncClient], AbstractContextManager[Any]],
) -> None:
    def enter(entered: AbstractContextManager[Any]) -> type:
        try:
            with entered as held:
                return type(held.lease_id)
        except RuntimeError as error:
            return type(error)

    def of_threads(endpoints: str) -> Counter[type]:
        with SyncClient(endpoints) as client, ThreadPoolExecutor(3) as threads:
            return Counter(threads.map(enter, [make(client)] * 3))

    async def scenario(endpoints: str) -> None:
        assert await asyncio.to_thread(of_threads, endpoints) == {int: 1, RuntimeError: 2}

    with_endpoints(scenario)


@each_kind
def test_lease_context_raises_if_used_before_entry(make: Callable[[Client], Any]) -> None:
    async def scenario(endpoints: str) -> None:
        async with Client(endpoints) as client:
            with pytest.raises(RuntimeError, match="until the `with` block is entered"):
                make(client).lease_id  # noqa: B018 - it raises
            with pytest.raises(RuntimeError, match="until the `with` block is entered"):
                client.lock("l").fencing_token  # noqa: B018 - it raises

    with_endpoints(scenario)
