"""In-memory connections and a simulated clock, so that tests of limits and timeouts are deterministic."""

from __future__ import annotations

import asyncio
import socket
import struct
from collections import defaultdict
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from unittest import mock

import grpc
import hpack

from kvraft.transport import client_call, connection, server_connection, windows
from kvraft.transport.channel import Channel
from kvraft.transport.limits import Limits
from kvraft.transport.messages import Messages
from kvraft.transport.nghttp2 import Session, Stream
from kvraft.transport.server import Server
from tests.faults.hostile import http2
from tests.faults.hostile.http2 import (
    ACK,
    DATA,
    END_STREAM,
    GOAWAY,
    HEADERS,
    PING,
    RST_STREAM,
    SETTINGS,
    frame,
)
from tests.support.fakes.skipping_loop import SkippingLoop

PER_CALL_TYPES = (Stream, Session, Messages, connection.Connection)
LIMITS = Limits(message_bytes_max=1 << 20, connections_max=100)
PRIORITY, CONTINUATION = 2, 9
END_HEADERS, PADDED = 4, 8
MAX_STREAMS, INITIAL_WINDOW = 3, 4
SOCKET_BUFFER_BYTES = 64 << 10
OK_HEADERS = [(":status", "200"), ("content-type", "application/grpc")]


class Loop(SkippingLoop):
    """Connects a channel to whatever `accept` returns, and runs the work of threads in 10 ms."""

    def accept(self) -> asyncio.Protocol:
        raise ConnectionRefusedError(111, "")

    async def getaddrinfo(self, host, port, **_):
        host.encode("idna")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (host, port))]

    async def create_connection(self, factory, *_):
        accepted, protocol = self.accept(), factory()
        return connect(protocol, accepted), protocol

    async def run_in_executor(self, _, function, *arguments):
        await asyncio.sleep(0.01)
        return function(*arguments)


def run(test) -> None:
    with asyncio.Runner(loop_factory=Loop) as runner:
        time = runner.get_loop().time
        with (
            mock.patch.object(connection, "monotonic", time),
            mock.patch.object(server_connection, "monotonic", time),
            mock.patch.object(windows, "monotonic", time),
            mock.patch.object(client_call, "monotonic", time),
        ):
            runner.run(asyncio.wait_for(test, 3_600))


async def checked(test) -> None:
    """Fails if a callback or task raises an exception that nothing handles."""
    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    try:
        await test
        await settle()
    finally:
        if errors:
            raise AssertionError(errors[0]["message"]) from errors[0].get("exception")


async def settle() -> None:
    """Waits until nothing more happens without a timer. Simulated time passes only then."""
    await asyncio.sleep(0.0001)


def now() -> float:
    return asyncio.get_running_loop().time()


async def status_of(awaitable) -> tuple[grpc.StatusCode, str]:
    try:
        await awaitable
    except grpc.aio.AioRpcError as error:
        return error.code(), error.details()
    return grpc.StatusCode.OK, ""


class Socket(asyncio.Transport):
    """One end of a connection. While `is_blocked`, what it writes stays in its buffer."""

    def __init__(self, protocol) -> None:
        super().__init__({"peername": ("127.0.0.1", 1)})
        self.protocol = protocol
        self.other: Socket | None = None
        self.is_blocked, self.is_reading = False, True
        self._loop = asyncio.get_running_loop()
        self._buffer = bytearray()
        self._is_paused = self._has_eof = self._is_closing = False

    def write(self, data) -> None:
        assert not self._has_eof
        self._buffer += data
        self._loop.call_soon(self._deliver)
        if len(self._buffer) > SOCKET_BUFFER_BYTES and not self._is_paused:
            self._is_paused = True
            self.protocol.pause_writing()

    def write_eof(self) -> None:
        self._has_eof = True
        self._loop.call_soon(self._deliver)

    def unblock(self) -> None:
        self.is_blocked = False
        self._loop.call_soon(self._deliver)

    def _deliver(self) -> None:
        if not self.is_blocked:
            self.deliver(len(self._buffer))

    def deliver(self, size_bytes: int) -> None:
        """Passes on the start of the buffer, even while it is blocked."""
        other = self.other
        if other is None or other.is_closing() or not other.is_reading:
            return
        data, self._buffer = bytes(self._buffer[:size_bytes]), self._buffer[size_bytes:]
        is_drained = not self._buffer
        if data:
            other.protocol.data_received(data)
        if not is_drained:
            return
        if self._has_eof and not other.is_closing():
            other.protocol.eof_received()
            other.abort()
        if self._is_paused:
            self._is_paused = False
            self.protocol.resume_writing()

    def pause_reading(self) -> None:
        self.is_reading = False

    def resume_reading(self) -> None:
        self.is_reading = True
        if self.other is not None:
            self._loop.call_soon(self.other._deliver)

    def get_write_buffer_size(self) -> int:
        return len(self._buffer)

    def is_closing(self) -> bool:
        return self._is_closing

    def abort(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._loop.call_soon(self._lose)

    close = abort

    def _lose(self) -> None:
        protocol, other, self.protocol, self.other = self.protocol, self.other, None, None
        protocol.connection_lost(None)
        other.abort()


def connect(first, second) -> Socket:
    """Joins two protocols, and returns the socket of the first."""
    near, far = Socket(first), Socket(second)
    near.other, far.other = far, near
    second.connection_made(far)
    first.connection_made(near)
    return near


@dataclass
class Received:
    """What arrived on one stream."""

    fields: dict[str, str] = field(default_factory=dict)
    data: bytearray = field(default_factory=bytearray)
    window_updates: int = 0
    is_ended: bool = False
    reset_code: int | None = None

    @property
    def code(self) -> grpc.StatusCode | None:
        codes = {str(each.value[0]): each for each in grpc.StatusCode}
        return codes.get(self.fields.get("grpc-status"))


class Peer(asyncio.Protocol):
    """An HTTP/2 endpoint that sends what a test tells it to, and acknowledges pings and settings."""

    def __init__(self, greeting: bytes) -> None:
        self.streams: dict[int, Received] = defaultdict(Received)
        self.goaways: list[tuple[int, int, bytes]] = []
        """The last stream ID, error code and reason of each."""
        self.pings = self.ping_acks = 0
        self.answers_pings = True
        self.is_closed = False
        self._greeting = greeting
        self._input = bytearray()
        self._block = b""
        self._decoder = hpack.Decoder(max_header_list_size=1 << 20)
        self._last_stream_id = -1

    def connection_made(self, transport) -> None:
        self.socket = transport
        self.write(self._greeting)

    def connection_lost(self, exc) -> None:
        self.is_closed = True

    def write(self, data: bytes) -> None:
        if not self.socket.is_closing():
            self.socket.write(data)

    async def send(self, *frames: bytes) -> None:
        self.write(b"".join(frames))
        await settle()

    def stop_reading(self) -> None:
        self.socket.other.is_blocked = True

    def resume_reading(self) -> None:
        self.socket.other.unblock()

    def request(self, method: str, body: bytes = b"", *fields, end: bool = True) -> tuple[int, bytes]:
        """Returns the ID and the frames of a new stream. `body` includes the message prefixes."""
        self._last_stream_id += 2
        frames = header_frames(self._last_stream_id, http2.headers(f"/test/{method}", *fields))
        return self._last_stream_id, frames + (
            data(self._last_stream_id, body, end=end) if body or end else b""
        )

    async def call(self, method: str, body: bytes = b"", *fields, end: bool = True) -> Received:
        stream_id, frames = self.request(method, body, *fields, end=end)
        await self.send(frames)
        return self.streams[stream_id]

    def data_received(self, data: bytes) -> None:
        self._input += data.removeprefix(http2.PREFACE)
        while len(self._input) >= 9 and len(self._input) >= (end := 9 + int.from_bytes(self._input[:3])):
            kind, flags, stream_id = struct.unpack_from(">BBI", self._input, 3)
            payload = bytes(self._input[9:end])
            del self._input[:end]
            self._on_frame(kind, flags, stream_id, payload)

    def _on_frame(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        if kind == SETTINGS and not flags & ACK and self._greeting:
            self.write(frame(SETTINGS, ACK, 0))
        elif kind == PING and flags & ACK:
            self.ping_acks += 1
        elif kind == PING:
            self.pings += 1
            if self.answers_pings:
                self.write(frame(PING, ACK, 0, payload))
        elif kind == GOAWAY:
            self.goaways.append((*struct.unpack_from(">II", payload), payload[8:]))
        elif stream_id:
            stream = self.streams[stream_id]
            stream.is_ended |= kind in (DATA, HEADERS) and bool(flags & END_STREAM)
            if kind == DATA:
                stream.data += payload
            elif kind == RST_STREAM:
                stream.reset_code = int.from_bytes(payload)
            elif kind == http2.WINDOW_UPDATE:
                stream.window_updates += int.from_bytes(payload)
            elif kind in (HEADERS, CONTINUATION):
                self._block += payload
                if flags & END_HEADERS:
                    stream.fields.update(self._decoder.decode(self._block))
                    self._block = b""


data = http2.Connection.data


def header_frames(stream_id: int, block: bytes, *, end: bool = False, size: int = 16 << 10) -> bytes:
    pieces = [block[at : at + size] for at in range(0, len(block), size)] or [b""]
    return b"".join(
        frame(
            CONTINUATION if number else HEADERS,
            END_HEADERS * (number == len(pieces) - 1) | END_STREAM * (end and not number),
            stream_id,
            piece,
        )
        for number, piece in enumerate(pieces)
    )


def fields_frame(stream_id: int, fields, *, end: bool = False) -> bytes:
    block = hpack.Encoder().encode([hpack.NeverIndexedHeaderTuple(*each) for each in fields], huffman=False)
    return header_frames(stream_id, block, end=end)


def settings(values: dict[int, int]) -> bytes:
    return frame(SETTINGS, 0, 0, b"".join(struct.pack(">HI", *each) for each in values.items()))


def reset(stream_id: int, code: int = 8) -> bytes:
    return frame(RST_STREAM, 0, stream_id, struct.pack(">I", code))


def window_update(stream_id: int, size: int) -> bytes:
    return frame(http2.WINDOW_UPDATE, 0, stream_id, struct.pack(">I", size))


class Service(grpc.GenericRpcHandler):
    """Methods on raw bytes. A test adds its own to `methods`."""

    def __init__(self) -> None:
        self.started = self.cancelled = 0
        """Calls of `Hang`."""
        self.held = []
        """The group and stream of each call of `Hold`, which is batched and left unanswered."""
        self.batches: list[int] = []
        self.methods = {}

    def service(self, details):
        name = details.method.removeprefix("/test/")
        if name in ("Echo", "Hold"):
            return grpc.unary_unary_rpc_method_handler(self._echo)
        behavior = self.methods.get(name) or {"Chat": self._chat, "Hang": self._hang}.get(name)
        return behavior and grpc.stream_stream_rpc_method_handler(behavior)

    async def _echo(self, request, context):
        return request

    async def _chat(self, requests, context):
        async for request in requests:
            yield request

    async def _hang(self, requests, context):
        self.started += 1
        try:
            await asyncio.Future()
        finally:
            self.cancelled += 1

    def echo_all(self, calls) -> None:
        self.batches.append(len(calls.requests))
        for stream, request in calls.requests:
            calls.respond(stream, request)
        calls.flush()

    def hold(self, calls) -> None:
        self.held += [(calls, stream) for stream, _ in calls.requests]


class Port:
    """A server with the test service, and ways to connect to it in memory."""

    def __init__(self, limits: Limits) -> None:
        self.service = Service()
        self.server = Server(limits)
        self.server.add_generic_rpc_handlers([self.service])
        self.server.add_unary_handlers({"/test/Echo": self.service.echo_all, "/test/Hold": self.service.hold})
        self.channels: list[Channel] = []

    def method(self, behavior):
        """A decorator that adds a bidirectional method under the name of the function."""
        self.service.methods[behavior.__name__] = behavior

    def accept(self) -> asyncio.Protocol:
        return self.server._accept(None)

    async def peer(self, *, window_bytes: int = 1 << 30, greeting: bytes | None = None) -> Peer:
        if greeting is None:
            greeting = http2.PREFACE + settings({INITIAL_WINDOW: window_bytes}) + window_update(0, 1 << 30)
        peer = Peer(greeting)
        connect(peer, self.accept())
        await settle()
        return peer

    def channel(self, **limits) -> Channel:
        asyncio.get_running_loop().accept = self.accept
        self.channels.append(Channel("server:1", None, replace(LIMITS, **limits)))
        return self.channels[-1]


@asynccontextmanager
async def serving(**limits):
    port = Port(replace(LIMITS, **limits))
    try:
        yield port
    finally:
        for channel in port.channels:
            await channel.close()
        await port.server.stop(None)
        port.service.held.clear()
        port.service.methods.clear()
    assert port.server.held_bytes == 0
