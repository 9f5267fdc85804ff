"""Releases what a client holds: leases, sessions and attachments.

A release continues if its waiter is cancelled, so that others need not wait for an expiry. It belongs to the
client, which waits for it on close.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, TypeVar

from kvraft.client.errors import ClientClosed

ResultT = TypeVar("ResultT")


class Releases:
    """A client's held resources and its releases in flight."""

    __slots__ = ("_held", "_is_closed", "_is_closing", "_timeout_s", "_under_way")

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._held: dict[object, Callable[[], None]] = {}
        self._under_way: set[asyncio.Task[Any]] = set()
        self._is_closing = self._is_closed = False

    def hold(self, held: object, abandon: Callable[[], None]) -> None:
        """Remembers what is to be given back when the client is closed: `abandon` begins that. Raises
        ClientClosed, and gives it back, if that is now."""
        if self._is_closing:
            abandon()
            raise ClientClosed
        self._held[held] = abandon

    def let_go(self, held: object) -> None:
        """Forgets it: it is given back, or lost."""
        self._held.pop(held, None)

    async def take(
        self,
        take: Callable[[], Coroutine[Any, Any, ResultT]],
        give_back: Callable[[ResultT], Coroutine[Any, Any, object]],
    ) -> ResultT:
        """Returns the resource that `take` acquires. If the caller is canceled, it is released once
        acquired."""
        taking = asyncio.create_task(take(), name="kvraft-take")

        async def undo() -> None:
            await asyncio.wait((taking,))
            if not taking.cancelled() and taking.exception() is None:
                await give_back(taking.result())

        try:
            return await asyncio.shield(taking)
        except asyncio.CancelledError:
            self.begin(undo)
            raise

    async def run(self, release: Callable[[], Coroutine[Any, Any, ResultT]]) -> ResultT:
        """Returns the result of `release`, which continues if the caller is canceled."""
        return await asyncio.shield(self.begin(release))

    def begin(self, release: Callable[[], Coroutine[Any, Any, ResultT]]) -> asyncio.Task[ResultT]:
        """Starts a release in the background."""
        return self._begin(release, asyncio.get_running_loop().time() + self._timeout_s)

    async def close(self) -> None:
        """Releases what is still held, and waits up to `timeout_s` for releases in flight."""
        self._is_closing = True
        for abandon in list(self._held.values()):
            abandon()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._timeout_s):
                while self._under_way:  # what was on its way is given back too
                    await asyncio.wait(self._under_way)
        self._is_closed = True
        for task in list(self._under_way):
            task.cancel()

    def _begin(
        self, release: Callable[[], Coroutine[Any, Any, ResultT]], ends_at_s: float
    ) -> asyncio.Task[ResultT]:
        task = asyncio.create_task(self._persist(release, ends_at_s), name="kvraft-release")
        self._under_way.add(task)
        task.add_done_callback(partial(self._done, release, ends_at_s))
        return task

    async def _persist(
        self, release: Callable[[], Coroutine[Any, Any, ResultT]], ends_at_s: float
    ) -> ResultT:
        """Retries a release until its deadline if all tasks are cancelled, as at the end of `asyncio.run`."""
        while True:
            try:
                return await release()
            except asyncio.CancelledError:
                if not self._goes_on(ends_at_s):
                    raise

    def _goes_on(self, ends_at_s: float) -> bool:
        return not self._is_closed and asyncio.get_running_loop().time() < ends_at_s

    def _done(
        self, release: Callable[[], Coroutine[Any, Any, Any]], ends_at_s: float, task: asyncio.Task[Any]
    ) -> None:
        self._under_way.discard(task)
        if not task.cancelled():
            task.exception()  # who waited, if anybody did, has it
        elif self._goes_on(ends_at_s):
            # It was cancelled before its first step, which no `except` of its own can see.
            self._begin(release, ends_at_s)
