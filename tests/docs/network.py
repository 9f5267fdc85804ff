"""A TCP proxy that stands for the network between one browser and the gateway."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress

from tests.support.listener import Listener, abort

UPLOAD_BYTES = 256 * 1024
"""A connection that has sent more than this is an upload."""


class Network:
    """Forwards connections to a local port, until a test breaks it."""

    def __init__(self, target_port: int) -> None:
        self._target_port = target_port
        self._is_down = False
        self._passes_packets, self._passes_uploads = asyncio.Event(), asyncio.Event()
        self.restore()

    @asynccontextmanager
    async def listening(self, port: int) -> AsyncIterator[Network]:
        async with aclosing(Listener(self._forward, port)) as self._listener:
            yield self

    async def disconnect(self) -> None:
        """Closes every connection, and each new one."""
        self._is_down = True
        await self._listener.disconnect()

    def drop_packets(self) -> None:
        """Passes nothing, not even a close. The data arrives after `restore`, as TCP retransmits it."""
        self._passes_packets.clear()

    def stall_uploads(self) -> None:
        self._passes_uploads.clear()

    def restore(self) -> None:
        self._is_down = False
        self._passes_packets.set()
        self._passes_uploads.set()

    async def _forward(self, browser: asyncio.StreamReader, to_browser: asyncio.StreamWriter) -> None:
        if self._is_down:
            return
        await self._passes_packets.wait()
        gateway, to_gateway = await asyncio.open_connection("127.0.0.1", self._target_port)
        try:
            await asyncio.gather(
                self._copy(browser, to_gateway, is_upstream=True),
                self._copy(gateway, to_browser, is_upstream=False),
            )
        finally:
            abort(to_gateway)

    async def _copy(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, is_upstream: bool
    ) -> None:
        copied_bytes = 0
        with suppress(OSError):
            while data := await reader.read(65_536):
                copied_bytes += len(data)
                if is_upstream and copied_bytes > UPLOAD_BYTES:
                    await self._passes_uploads.wait()
                await self._passes_packets.wait()
                writer.write(data)
                await writer.drain()
        await self._passes_packets.wait()
        writer.close()
