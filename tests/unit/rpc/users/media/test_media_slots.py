"""Limits on concurrent media transfers."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.api.errors import RequestError
from kvraft.rpc.users.media import media_slots


def test_one_user_cannot_take_all_slots_and_a_waiter_gets_a_free_one(monkeypatch: pytest.MonkeyPatch) -> None:
    slots = media_slots.Slots("uploads", total=2, per_user=1)

    async def transfer(user_id: str) -> None:
        async with slots.take(user_id):
            pass

    async def refused(user_id: str) -> None:
        with monkeypatch.context() as patch, pytest.raises(RequestError, match="2 concurrent uploads"):  # noqa: PT012
            patch.setattr(media_slots, "WAIT_S", 0.01)
            await transfer(user_id)

    async def story() -> None:
        async with slots.take("ann"):
            await refused("ann")
            async with slots.take("bob"):
                await refused("cy")
            waiting = asyncio.create_task(transfer("ann"))
            await transfer("cy")
            await asyncio.sleep(0)
            assert not waiting.done()
        await waiting

    asyncio.run(story())
