"""The event on which a long-lived call waits. Thousands may be set together, so the node paces them."""

from __future__ import annotations

import asyncio

from kvraft.node.pacing import Pacer


class Wakeup:
    """Like `asyncio.Event`, for one task, which must expect to be woken without a cause."""

    __slots__ = ("_is_set", "_pacer", "_waiter")

    def __init__(self, pacer: Pacer) -> None:
        self._pacer = pacer
        self._is_set = False
        self._waiter: asyncio.Future[None] | None = None

    def set(self) -> None:
        if not self._is_set:
            self._is_set = True
            if self._waiter is not None:
                self._pacer.wake(self._resolve)

    def clear(self) -> None:
        self._is_set = False

    async def wait(self, until_s: float | None = None) -> None:
        """Returns once it is set, or at the loop time `until_s`."""
        if self._is_set:
            return
        loop = asyncio.get_running_loop()
        timer = None if until_s is None else loop.call_at(until_s, self.set)
        self._waiter = loop.create_future()
        try:
            await self._waiter
        finally:
            self._waiter = None
            if timer is not None:
                timer.cancel()

    def _resolve(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)
