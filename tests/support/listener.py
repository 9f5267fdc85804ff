"""The accepting side of the TCP proxies that tests put between programs.

`asyncio.start_server` takes several iterations of the event loop to hand a connection to its handler, and
leaks it if the server or the loop ends meanwhile. The ResourceWarning then fails an unrelated later test.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from socket import IPPROTO_TCP, TCP_NODELAY, create_server, socket

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


class Listener:
    """Runs a handler for each connection to a loopback port, and aborts the connection when it returns."""

    def __init__(self, handler: Handler, port: int = 0, host: str = "127.0.0.1") -> None:
        self._handler, self._loop = handler, asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()
        self.socket = create_server((host, port))
        self.socket.setblocking(False)
        self._loop.add_reader(self.socket, self._accept)
        self.port: int = self.socket.getsockname()[1]

    async def disconnect(self) -> None:
        """Cancels the handlers, and keeps listening."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def aclose(self) -> None:
        self._loop.remove_reader(self.socket)
        self.socket.close()
        await self.disconnect()

    def _accept(self) -> None:
        with suppress(BlockingIOError, ConnectionError):
            connection, _ = self.socket.accept()
            task = self._loop.create_task(self._serve(connection))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
            task.add_done_callback(lambda _: connection.close())  # it may be cancelled before it starts

    async def _serve(self, connection: socket) -> None:
        with suppress(OSError):
            connection.getpeername()  # fails if the client has already reset the connection
            connection.setsockopt(IPPROTO_TCP, TCP_NODELAY, 1)
            reader, writer = await asyncio.open_connection(sock=connection)
            try:
                await self._handler(reader, writer)
            finally:
                abort(writer)


def abort(writer: asyncio.StreamWriter) -> None:
    """Closes a connection without waiting for its buffer. asyncio's `abort` can fail on a closed one."""
    if (end := writer.get_extra_info("socket")) is not None and end.fileno() != -1:
        writer.transport.abort()
