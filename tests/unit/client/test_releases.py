"""What a client holds is given back when it is closed, whenever it came."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.client.errors import ClientClosed
from kvraft.client.releases import Releases


def test_resource_granted_during_close_is_released() -> None:
    async def story() -> list[str]:
        releases, may_end, given_back = Releases(30), asyncio.Event(), list[str]()

        async def give_back(name: str) -> None:
            await may_end.wait()
            given_back.append(name)

        releases.hold("a", lambda: releases.begin(lambda: give_back("a")))
        closing = asyncio.create_task(releases.close())
        await asyncio.sleep(0)
        with pytest.raises(ClientClosed):
            releases.hold("b", lambda: releases.begin(lambda: give_back("b")))
        may_end.set()
        await closing
        return given_back

    assert asyncio.run(story()) == ["a", "b"]


def test_resource_granted_after_cancellation_is_released() -> None:
    async def story() -> list[str]:
        releases, may_take, given_back = Releases(30), asyncio.Event(), list[str]()

        async def take() -> str:
            await may_take.wait()
            return "a"

        async def give_back(taken: str) -> None:
            given_back.append(taken)

        taking = asyncio.create_task(releases.take(take, give_back))
        await asyncio.sleep(0)
        taking.cancel()
        await asyncio.wait((taking,))
        may_take.set()
        assert await releases.take(take, give_back) == "a"
        await releases.close()
        return given_back

    assert asyncio.run(story()) == ["a"]
