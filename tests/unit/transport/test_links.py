"""Windows and keepalive on distant and slow links."""

from __future__ import annotations

import asyncio

import pytest
from grpc import StatusCode
from structlog.testing import capture_logs

from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.etcd.server import EtcdServer
from kvraft.proxy.backend import Backend
from kvraft.server.preflight import client_limits
from kvraft.transport.channel import Channel
from kvraft.transport.limits import SMALL_MESSAGE_BYTES
from tests.faults.hostile.http2 import message
from tests.unit.transport.simulated import LIMITS, connect, now, serving, settle
from tests.unit.transport.test_backpressure import WINDOW, Source

MIB = 1 << 20
CHUNK = 64 << 10
ROUND_TRIP_S = 0.1
SLOW_BYTES_PER_S = 32_000


class Relay(asyncio.Protocol):
    """One end of a link that delays and paces what it forwards."""

    def __init__(self, bytes_per_s: float) -> None:
        self._bytes_per_s = bytes_per_s
        self._sent_s = 0.0

    def connection_made(self, transport) -> None:
        self.socket = transport

    def data_received(self, data: bytes) -> None:
        for start in range(0, len(data), 16 << 10):
            piece = data[start : start + (16 << 10)]
            self._sent_s = max(self._sent_s, now()) + 1e-6 + len(piece) / self._bytes_per_s
            asyncio.get_running_loop().call_at(self._sent_s + ROUND_TRIP_S / 2, self._forward, piece)

    def _forward(self, data: bytes) -> None:
        if not self.other.socket.is_closing():
            self.other.socket.write(data)


async def distant(port, bytes_per_s: float = 1e10) -> Channel:
    def accept() -> Relay:
        near, far = Relay(bytes_per_s), Relay(bytes_per_s)
        near.other, far.other = far, near
        connect(far, port.accept())
        return near

    channel = port.channel()
    asyncio.get_running_loop().accept = accept
    await channel.channel_ready()
    return channel


async def count(requests, context):
    yield b"%d" % sum([len(each) async for each in requests])


async def transfer(port, channel, direction: str, source: Source) -> int:
    port.method(count)
    port.method(source.messages)
    if direction == "upload":
        return int(await channel.stream_unary("/test/count")(source.messages()))
    return sum([len(each) async for each in channel.unary_stream("/test/messages")(b"")])


@pytest.mark.parametrize("direction", ["upload", "download"])
@pytest.mark.parametrize("size", [8 << 10, 256 << 10])
async def test_a_distant_transfer_takes_a_few_round_trips(direction, size):
    async with serving() as port:
        channel, began_s = await distant(port), now()
        assert await transfer(port, channel, direction, Source(16 * MIB // size, size)) == 16 * MIB
        assert now() - began_s < 6 * ROUND_TRIP_S
        await settle()
        assert port.server.windows.free_bytes == channel._windows.free_bytes == LIMITS.window_growth_bytes_max


@pytest.mark.parametrize("direction", ["upload", "download"])
async def test_a_slow_link_is_kept_full(direction):
    async with serving() as port:
        channel, began_s = await distant(port, SLOW_BYTES_PER_S), now()
        assert await transfer(port, channel, direction, Source(32, CHUNK)) == 2 * MIB
        assert now() - began_s < 1.02 * 2 * MIB / SLOW_BYTES_PER_S


@pytest.mark.parametrize("slow", ["link", "reader"])
async def test_window_returns_to_its_initial_size_on_a_slow_link_or_reader(slow):
    source, read_bytes = Source(1_000, CHUNK), 0
    async with serving() as port:
        port.method(source.messages)
        channel = await distant(port, SLOW_BYTES_PER_S if slow == "link" else 1e10)
        call = channel.unary_stream("/test/messages")(b"")
        for _ in range(100):
            read_bytes += len(await call.read())
            await asyncio.sleep(1 if slow == "reader" else 0)
        assert source.taken_bytes - read_bytes <= WINDOW + 2 * CHUNK
        call.cancel()


async def test_stalled_streams_of_all_connections_share_one_budget():
    growth_bytes, sources = 4 * MIB, [Source(1_000, CHUNK) for _ in range(8)]
    async with serving(window_growth_bytes_max=growth_bytes) as port:

        @port.method
        async def stall(requests, context):
            for _ in range(32):
                await requests.read()
            await asyncio.Future()

        calls = [(await distant(port)).stream_unary("/test/stall")(each.messages()) for each in sources]
        await asyncio.sleep(5)
        fixed_bytes = len(sources) * (WINDOW + SMALL_MESSAGE_BYTES)
        assert fixed_bytes + MIB < port.server.held_bytes <= fixed_bytes + growth_bytes
        for call in calls:
            call.cancel()
        await asyncio.sleep(1)
        assert port.server.windows.free_bytes == growth_bytes


@pytest.mark.parametrize("stops", [False, True])
async def test_a_download_that_delays_the_ping_keeps_its_connection_while_it_progresses(stops):
    async with serving() as port:
        peer = await port.peer()
        peer.stop_reading()
        response = await peer.call("Echo", message(bytes(100_000)))
        with capture_logs() as logs:
            for second in range(110):
                await asyncio.sleep(1)
                if not stops or second < 30:
                    peer.socket.other.deliver(1_000)
                assert not peer.is_closed or second > 30 + LIMITS.keepalive_timeout_s - 2
        assert (peer.is_closed, response.code) == ((True, None) if stops else (False, StatusCode.OK))
        assert [(each["address"], "keepalive" in each["event"]) for each in logs] == stops * [
            ("ipv4:127.0.0.1:1", True)
        ]


async def test_output_after_the_ping_does_not_keep_a_hung_peer():
    async with serving() as port:

        @port.method
        async def heartbeats(requests, context):
            while True:
                yield b""
                await asyncio.sleep(0.1)

        peer = await port.peer()
        peer.answers_pings = False
        await peer.call("heartbeats")
        await asyncio.sleep(LIMITS.keepalive_interval_s + LIMITS.keepalive_timeout_s + 1)
        assert peer.is_closed


@pytest.mark.parametrize(("busy_s", "is_closed"), [(7, False), (55, False), (65, True)])
@pytest.mark.parametrize("program", ["node", "etcd proxy"])
async def test_the_client_port_waits_for_a_busy_client(program, busy_s, is_closed):
    flags = {"node_id": "1", "cluster_name": "c", "data_dir": "/d", "initial_members": "1=[::1]:1,[::1]:2"}
    limits = client_limits(reader.load(ServerConfig, None, {}, flags))
    if program == "etcd proxy":
        limits = EtcdServer(Backend("127.0.0.1:1", None, 1), [])._server.limits
    async with serving(keepalive_timeout_s=limits.keepalive_timeout_s) as port:
        peer = await port.peer()
        await peer.call("Hang")
        await asyncio.sleep(limits.keepalive_interval_s - 0.5)
        peer.stop_reading()
        await asyncio.sleep(busy_s)
        assert peer.is_closed is is_closed
