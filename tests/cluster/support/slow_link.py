"""A relay on loopback that delays and paces the traffic. It has no packet loss and no TCP slow start."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from math import inf

from tests.support.listener import Listener, abort

SLOW_BYTES_PER_S = 256_000 / 8


@dataclass
class Link:
    """A network path. Its bottleneck has a small buffer, so TCP's backpressure reaches the sender."""

    round_trip_s: float
    bytes_per_s: float = inf

    @asynccontextmanager
    async def to(self, port: int) -> AsyncIterator[str]:
        """Yields an address that reaches a loopback port over this link."""
        async with aclosing(Listener(partial(self._relay, port))) as listener:
            self._limit_buffer(listener.socket)
            yield f"127.0.0.1:{listener.port}"

    def _limit_buffer(self, end: socket.socket) -> None:
        if self.bytes_per_s < inf:
            end.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, max(16 << 10, int(self.bytes_per_s / 20)))

    async def _relay(self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with socket.socket(proto=socket.IPPROTO_TCP) as upstream:
            self._limit_buffer(upstream)
            upstream.connect(("127.0.0.1", port))
            from_server, to_server = await asyncio.open_connection(sock=upstream.dup())
        try:
            await asyncio.gather(self._forward(reader, to_server), self._forward(from_server, writer))
        finally:
            abort(to_server)

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        clock, in_flight = asyncio.get_running_loop().time, asyncio.Queue[tuple[float, bytes]]()

        async def deliver() -> None:
            while True:
                due_s, data = await in_flight.get()
                await asyncio.sleep(due_s - clock())
                if not data or writer.is_closing():
                    return
                writer.write(data)

        delivery, sent_s, data = asyncio.create_task(deliver()), 0.0, b"start"
        try:
            while data:
                data = await reader.read(int(min(self.bytes_per_s / 20, 1 << 20)))
                sent_s = max(sent_s, clock() - 0.01) + len(data) / self.bytes_per_s
                await asyncio.sleep(sent_s - clock())
                in_flight.put_nowait((clock() + self.round_trip_s / 2, data))
            await delivery
        finally:
            delivery.cancel()
            writer.close()
