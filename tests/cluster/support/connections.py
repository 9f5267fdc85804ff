"""Keeps the harness's own connections open between polls, which saves a TLS handshake for each."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import Any


class Connections:
    """A pool of clients and channels. It keeps them only while it is open, and only for that event loop."""

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._idle: dict[Hashable, tuple[Any, AsyncExitStack]] = {}

    def open(self) -> None:
        self._loop = asyncio.get_running_loop()

    async def close(self) -> None:
        self._loop = None
        while self._idle:
            _, (_, owner) = self._idle.popitem()
            await owner.aclose()

    @asynccontextmanager
    async def use(self, key: Hashable, connect: Callable[[], AbstractAsyncContextManager]) -> AsyncIterator:
        """An exception closes the connection, so that the next user does not inherit its backoff."""
        loop = asyncio.get_running_loop()
        if loop is self._loop and key in self._idle:
            connection, owner = self._idle.pop(key)
        else:
            owner = AsyncExitStack()
            connection = await owner.enter_async_context(connect())
        async with owner:
            yield connection
            if loop is self._loop and key not in self._idle:
                self._idle[key] = connection, owner.pop_all()
