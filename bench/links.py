"""Compares the two transports on distant and slow links, and with a busy client.

    python -m bench.links [--only TEXT]

A relay on loopback delays and paces the traffic. It has no packet loss and no TCP slow start.
"""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any

import click
import grpc
import grpc.aio
import uvloop

from bench.listener import Listener, abort
from kvraft.api.limits import CLIENT_MESSAGE_BYTES_MAX
from kvraft.client.wire.links import Links
from kvraft.peers import cell_tunnel, channels
from kvraft.transport.limits import CLIENT_KEEPALIVE_TIMEOUT_S, Limits
from kvraft.wire import servers, transports
from kvraft.wire.transports import Transport

TRANSPORTS: tuple[Transport, ...] = ("nghttp2", "grpcio")
CHUNK = bytes(64 << 10)
SLOW_BYTES_PER_S = 256_000 / 8
_LIMITS = Limits(
    message_bytes_max=CLIENT_MESSAGE_BYTES_MAX,
    connections_max=8,
    keepalive_timeout_s=CLIENT_KEEPALIVE_TIMEOUT_S,
)


@dataclass
class Link:
    """A network path. Its bottleneck has a small buffer, so TCP's backpressure reaches the sender."""

    round_trip_s: float
    bytes_per_s: float = inf
    paused_until_s: float = 0
    """Nothing is delivered before this time of the event loop."""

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
                await asyncio.sleep(max(due_s, self.paused_until_s) - clock())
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


async def _serve_upload(requests: AsyncIterator[bytes], _context: object) -> bytes:
    return b"%d" % sum([len(each) async for each in requests])


async def _serve_download(request: bytes, _context: object) -> AsyncIterator[bytes]:
    for _ in range(int(request) // len(CHUNK)):
        yield CHUNK


async def _serve_echo(requests: AsyncIterator[bytes], _context: object) -> AsyncIterator[bytes]:
    async for request in requests:
        yield request


async def _upload(size_bytes: int, channel: grpc.aio.Channel, _link: Link) -> None:
    call: Any = channel.stream_unary("/bench/Upload")
    assert int(await call(iter([CHUNK] * (size_bytes // len(CHUNK))))) == size_bytes


async def _download(size_bytes: int, channel: grpc.aio.Channel, _link: Link) -> None:
    call: Any = channel.unary_stream("/bench/Download")
    assert sum([len(each) async for each in call(b"%d" % size_bytes)]) == size_bytes


async def _stall(seconds: float, channel: grpc.aio.Channel, link: Link) -> None:
    """Stops answering just before the server's first ping, as a client with a blocked event loop does."""
    call: Any = channel.stream_stream("/bench/Echo")()
    await call.write(b"")
    await call.read()
    await asyncio.sleep(_LIMITS.keepalive_interval_s - 1)
    link.paused_until_s = asyncio.get_running_loop().time() + seconds
    await asyncio.sleep(seconds)
    await call.write(b"")
    assert await call.read() == b""


Open = Callable[[str, Transport], grpc.aio.Channel]


def _library(address: str, _transport: Transport) -> grpc.aio.Channel:
    return Links(None).channel(address)


def _without_pings(address: str, _transport: Transport) -> grpc.aio.Channel:
    return grpc.aio.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)])


def _node(address: str, transport: Transport) -> grpc.aio.Channel:
    return channels.channel(address, None, transport, cell_tunnel.LIMITS)


@dataclass(frozen=True)
class Case:
    """One row of the table."""

    name: str
    work: Callable[[grpc.aio.Channel, Link], Awaitable[None]]
    open: Open
    round_trip_s: float
    bytes_per_s: float = inf


DISTANT = [
    Case(f"{name} 16 MiB, {path}", partial(work, 16 << 20), open_channel, *link)
    for path, link in (("100 ms", (0.1, inf)), ("300 ms", (0.3, inf)), ("100 ms, 50 Mbit/s", (0.1, 50e6 / 8)))
    for name, work, open_channel in (
        ("Client uploads", _upload, _library),
        ("Client downloads", _download, _library),
        ("Node downloads", _download, _node),
    )
]
SLOW = [
    *(
        Case(f"{name} 2 MiB, 100 ms, 256 kbit/s", partial(work, 2 << 20), open_channel, 0.1, SLOW_BYTES_PER_S)
        for name, work, open_channel in (
            ("Client uploads", _upload, _library),
            ("Client downloads", _download, _library),
            ("Node uploads", _upload, _node),
            ("Node downloads", _download, _node),
        )
    ),
    *(Case(f"Client is busy for {each} s", partial(_stall, each), _without_pings, 0) for each in (7, 45)),
]
"""They use almost no CPU, so they run at the same time."""


async def _measure(case: Case, transport: Transport) -> str:
    server = servers.server(_LIMITS, transport)
    handlers: dict[str, Any] = {
        "Upload": grpc.stream_unary_rpc_method_handler(_serve_upload),
        "Download": grpc.unary_stream_rpc_method_handler(_serve_download),
        "Echo": grpc.stream_stream_rpc_method_handler(_serve_echo),
    }
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("bench", handlers)])
    port, link = server.add_insecure_port("127.0.0.1:0"), Link(case.round_trip_s, case.bytes_per_s)
    await server.start()
    try:
        async with link.to(port) as address, case.open(address, transport) as channel:
            await channel.channel_ready()
            began_s = time.perf_counter()
            try:
                await case.work(channel, link)
            except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
                return f"reset after {time.perf_counter() - began_s:.0f}"
            return f"{time.perf_counter() - began_s:.1f}"
    finally:
        await server.stop(None)


async def _run(only: str) -> None:
    print(f"| Case | {' | '.join(f'{each}, s' for each in TRANSPORTS)} |\n|---|--:|--:|")
    for case in (each for each in DISTANT if only in each.name):
        results = [await _measure(case, transport) for transport in TRANSPORTS]
        print(f"| {case.name} | {' | '.join(results)} |", flush=True)
    running = {
        case.name: asyncio.gather(*(_measure(case, transport) for transport in TRANSPORTS))
        for case in SLOW
        if only in case.name
    }
    for name, pending in running.items():
        print(f"| {name} | {' | '.join(await pending)} |", flush=True)


@click.command(help=__doc__)
@click.option("--only", default="", help="Run the cases whose name contains this text.")
def main(only: str) -> None:
    if cause := transports.why_unavailable():
        raise click.ClickException(f"the nghttp2 transport is unavailable: {cause}")
    uvloop.run(_run(only))


if __name__ == "__main__":
    main()
