"""A link to a node that loses answers: what was asked is done, and nobody hears of it."""

from __future__ import annotations

import asyncio
from types import TracebackType
from typing import Self

from tests.support.listener import Listener, abort

ANSWER_BYTES_MIN = 50
"""In a TLS record, more than a PING or WINDOW_UPDATE frame and less than the smallest response. A higher
value would wait for a second response, which a client with all its calls in one batch never requests."""


class LossyLink:
    """Passes on what is said to a node and back, at an address of its own."""

    def __init__(self, address: str) -> None:
        self._host, _, port = address.rpartition(":")
        self._port = int(port)
        self._lost_bytes: int | None = None
        """How much of answers was lost since they are to be lost; None: they are passed on."""
        self._has_lost = asyncio.Event()
        self.address = ""

    async def __aenter__(self) -> Self:
        self._listener = Listener(self._serve)
        self.address = f"127.0.0.1:{self._listener.port}"
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._listener.aclose()

    async def lose_an_answer(self) -> None:
        """Waits until an answer is lost, and breaks all connections."""
        self._has_lost.clear()
        self._lost_bytes = 0
        await self._has_lost.wait()
        await self._listener.disconnect()
        self._lost_bytes = None

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from_node, to_node = await asyncio.open_connection(self._host, self._port)
        try:
            async with asyncio.TaskGroup() as both:
                both.create_task(self._pass_on(reader, to_node, loses=False))
                both.create_task(self._pass_on(from_node, writer, loses=True))
        except* OSError:
            pass
        finally:
            abort(to_node)

    async def _pass_on(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, loses: bool
    ) -> None:
        while data := await reader.read(1 << 16):
            if loses and self._lost_bytes is not None:
                self._lost_bytes += len(data)
                if self._lost_bytes >= ANSWER_BYTES_MIN:
                    self._has_lost.set()
                continue
            writer.write(data)
            await writer.drain()
        writer.write_eof()
