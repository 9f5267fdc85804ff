"""Shares the event loop between tasks that build responses and the rest of the node.

One read index or one write can release thousands of reads or streams. They run only until `TURN_S` of an
iteration of the loop is used. The others wait for later iterations, in which their callers take turns.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from itertools import chain, islice, zip_longest

from kvraft.node.connection_limits import CALLER, CONNECTION

TURN_S = 0.01
"""No read begins later than this after the first of its iteration."""
_WOKEN_MAX = 128
"""The most reads woken for one iteration. Those that find no time left wait again, in their old positions."""


class ReadTurns:
    """The reads of user data, or the streams of one service, so that neither waits behind the other."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._began_s: float | None = None
        self._waiting: dict[str, deque[asyncio.Event]] = {}
        """By caller, least recently served first."""

    async def take(self) -> None:
        """Returns when the running task may read. It must not await anything before it does."""
        if not self._waiting and self.has_time():
            return
        caller, woken = CALLER.get().name or CONNECTION.get(), asyncio.Event()
        queue = self._waiting.setdefault(caller, deque())
        queue.append(woken)
        try:
            await woken.wait()
            while not self.has_time():
                woken.clear()
                await woken.wait()
        finally:
            queue.remove(woken)
            # Reinserting moves this caller behind the others.
            del self._waiting[caller]
            if queue:
                self._waiting[caller] = queue
            self.has_time()  # schedules the next turn, even if all woken reads were cancelled

    def has_time(self) -> bool:
        """Returns whether this iteration has time for another read. The first call starts its budget."""
        now_s = self._now_s()
        if self._began_s is None:
            self._began_s = now_s
            asyncio.get_running_loop().call_soon(self._end_turn)
        return now_s - self._began_s < TURN_S

    def _end_turn(self) -> None:
        """Resets the budget and wakes waiting reads round-robin, so that no caller's backlog starves
        another."""
        self._began_s = None
        rounds = zip_longest(*islice(self._waiting.values(), _WOKEN_MAX))
        for woken in islice(filter(None, chain.from_iterable(rounds)), _WOKEN_MAX):
            woken.set()
