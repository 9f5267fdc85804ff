"""One device's network: a TCP proxy in front of the gateway that delays and loses data and connections."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Self

from tests.support.listener import Listener, abort

SLOW_BYTES_PER_S = 256_000 / 8
SLOW_ROUND_TRIP_S = 2.0
_PACKET_BYTES = 1_400
_ANSWER_S = 1.0
_Link = asyncio.Queue[tuple[float, bytes] | None]
"""Packets with their arrival times. An empty one ends the stream."""


class Network:
    """Forwards to `port` on loopback. A connection that has lost data never forwards any again."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.is_down = False
        """Closes new connections at once."""
        self.drops_requests = False
        self.drops_responses = False
        self.dropped_response = asyncio.Event()
        self.is_slow = False
        self.is_stalled = False
        """Reads nothing more from the gateway."""
        self.holds_frames = False
        """Keeps WebSocket frames for `deliver_late`. The gateway does not see their connection end."""
        self.held_frame = asyncio.Event()
        self._late: list[tuple[asyncio.StreamReader, asyncio.StreamWriter, bytearray]] = []

    async def __aenter__(self) -> Self:
        self._listener = Listener(self._serve)
        self.url = f"http://127.0.0.1:{self._listener.port}"
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._listener.aclose()
        for _reader, writer, _frames in self._late:
            abort(writer)

    async def go_down(self) -> None:
        """Resets all connections, and accepts none until `repair`."""
        self.is_down = True
        await self._listener.disconnect()

    def repair(self) -> None:
        self.is_down = self.drops_requests = self.drops_responses = self.holds_frames = False
        self.is_stalled = False
        self.dropped_response.clear()
        self.held_frame.clear()

    async def deliver_late(self) -> None:
        """Lets the held frames arrive, and gives the gateway time to act on them."""
        late, self._late = self._late, []
        for _, writer, frames in late:
            writer.write(frames)
        with suppress(TimeoutError):
            answers = asyncio.gather(*(reader.read() for reader, _, _ in late), return_exceptions=True)
            await asyncio.wait_for(answers, _ANSWER_S)
        for _, writer, _ in late:
            abort(writer)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self.is_down:
            return
        held = bytearray()
        from_gateway, to_gateway = await asyncio.open_connection("127.0.0.1", self.port)
        try:
            with suppress(ExceptionGroup):
                async with asyncio.TaskGroup() as both:
                    for packets, destination in (
                        (self._requests(reader, held), to_gateway),
                        (self._responses(from_gateway), writer),
                    ):
                        link: _Link = asyncio.Queue()
                        both.create_task(self._transmit(packets, link))
                        both.create_task(_arrive(link, destination))
        finally:
            if held:
                self._late.append((from_gateway, to_gateway, held))
            else:
                abort(to_gateway)

    async def _read(self, reader: asyncio.StreamReader) -> bytes:
        return await reader.read(_PACKET_BYTES if self.is_slow else 1 << 16)

    async def _requests(self, reader: asyncio.StreamReader, held: bytearray) -> AsyncIterator[bytes]:
        has_lost = False
        while data := await self._read(reader):
            has_lost = has_lost or self.drops_requests
            if has_lost:
                continue
            if held or (self.holds_frames and not data.startswith(b"GET ")):
                held += data
                self.held_frame.set()
            else:
                yield data
        if not (has_lost or held):
            yield b""

    async def _responses(self, reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
        has_lost = False
        while data := await self._read(reader):
            while self.is_stalled:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
            has_lost = has_lost or self.drops_responses
            if has_lost:
                self.dropped_response.set()
            else:
                yield data
        if not has_lost:
            yield b""

    async def _transmit(self, packets: AsyncIterator[bytes], link: _Link) -> None:
        async for data in packets:
            if self.is_slow:
                await asyncio.sleep(len(data) / SLOW_BYTES_PER_S)
            link.put_nowait((time.monotonic() + self.is_slow * SLOW_ROUND_TRIP_S / 2, data))
        link.put_nowait(None)


async def _arrive(link: _Link, writer: asyncio.StreamWriter) -> None:
    while packet := await link.get():
        arrival_s, data = packet
        await asyncio.sleep(arrival_s - time.monotonic())
        if data:
            writer.write(data)
            await writer.drain()
        else:
            writer.write_eof()
