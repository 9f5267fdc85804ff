"""Fuzz targets. Each reads its decisions from a byte string, and raises if an invariant is violated.

`test_fuzz.py` runs them with a fixed seed, and `make fuzz` with coverage guidance and sanitizers.
"""

from __future__ import annotations

import asyncio
import gzip
from contextlib import suppress

import grpc

from kvraft.transport import fields
from kvraft.transport.channel import Channel
from kvraft.transport.limits import Limits
from kvraft.transport.nghttp2 import Fields, ProtocolError, Session
from tests.faults.hostile import http2
from tests.faults.hostile.http2 import frame, message
from tests.unit.transport import simulated
from tests.unit.transport.simulated import OK_HEADERS, Peer, fields_frame, settings, settle

SIZES = (0, 1, 5, 100, 4_000, 16_379, 16_384, 20_000, 70_000)
SMALL_LIMITS = {"message_bytes_max": 30_000, "window_bytes": 8_192, "upload_bytes_max": 25_000}
REQUEST = Fields(((b":method", b"POST"), (b":path", b"/a"), (b"grpc-timeout", b"5S")))
UNUSUAL_FIELDS = [
    Fields(()),
    Fields([(b"a", b"\0")]),
    Fields([(b"a", b"b" * 3_000)]),
    Fields([(b"a", b"b" * 70_000)]),
]
HEADER_NAMES = (
    "grpc-timeout",
    "grpc-encoding",
    "grpc-status",
    "grpc-message",
    "a-bin",
    ":status",
    "content-type",
)
HEADER_VALUES = ("gzip", "deflate", "0", "1m", "2S", "99999999H", "200", "503", "%ff%", "", "x" * 33_000)
GZIPPED = [gzip.compress(bytes(size), mtime=0) for size in SIZES]


class Choices:
    """Returns zeros when the input is exhausted."""

    def __init__(self, data: bytes) -> None:
        self._data, self._at = data, 0

    def __bool__(self) -> bool:
        return self._at < len(self._data)

    def take(self, size: int) -> bytes:
        self._at += size
        return self._data[self._at - size : self._at]

    def below(self, limit: int) -> int:
        return int.from_bytes(self.take(1)) % limit

    def one_of(self, options):
        return options[self.below(len(options))]

    def header(self) -> tuple[str, str]:
        value = self.one_of(HEADER_VALUES) if self.below(4) else self.take(self.below(22)).decode("latin-1")
        return self.one_of(HEADER_NAMES), value

    def body(self) -> bytes:
        """Returns a gRPC message, which may be compressed, truncated or invalid."""
        kind = self.below(8)
        if kind == 0:
            return self.take(self.below(12))
        if kind == 1:
            return message(self.take(self.below(24)), compressed=True)
        whole = (
            message(self.one_of(GZIPPED), compressed=True) if kind < 4 else message(bytes(self.one_of(SIZES)))
        )
        return whole[: self.one_of(SIZES)] if kind == 7 else whole

    def frame(self) -> bytes:
        """Returns a frame that is usually well formed, though it may not fit the state of its stream."""
        stream_id = 1 + 2 * self.below(6)
        match self.below(16):
            case 0:
                return frame(self.below(12), self.below(256), self.below(12), self.take(self.below(20)))
            case 1 | 2:
                return simulated.reset(stream_id, self.below(14))
            case 3 | 4:
                return simulated.window_update(
                    self.one_of((0, stream_id)), self.one_of((*SIZES[1:], 1 << 30))
                )
            case 5:
                return settings({self.one_of((1, 3, 4, 4, 6)): self.one_of(SIZES)})
            case 6:
                return frame(http2.PING, self.below(2), 0, bytes(8))
            case 7:
                return frame(http2.GOAWAY, 0, 0, stream_id.to_bytes(4) + bytes(4))
            case 8 | 9:
                pairs = self.one_of((OK_HEADERS, [("grpc-status", "0")], [self.header()]))
                return fields_frame(stream_id, pairs, end=bool(self.below(2)))
            case 10:
                return frame(http2.DATA, simulated.PADDED, stream_id, b"\2" + self.body()[:100] + bytes(2))
        return simulated.data(stream_id, self.body(), end=not self.below(3))


def binding(choices: Choices) -> None:
    """Calls the methods of two connected sessions and their streams in any order, also after errors."""
    options = {"streams_max": 1 + choices.below(8), "window_bytes": choices.one_of(SIZES[2:])}
    sessions = [
        Session(
            is_server=is_server,
            connection_window_bytes=100_000,
            metadata_bytes_max=2_000,
            continuations_max=2,
            **options,
        )
        for is_server in (False, True)
    ]
    streams = []
    while choices:
        session, other = sessions[:: choices.one_of((1, -1))]
        with suppress(ProtocolError):
            if streams and choices.below(2):
                _use_stream(choices, choices.one_of(streams))
            else:
                streams += _use_session(choices, session, other)
        for each in sessions:
            streams += [stream for stream in each.take_changed() if stream not in streams]
            assert each.held_bytes < 1 << 32, "underflow"
            assert (each.held_bytes == 0) == (each.stream_count == 0)
    if len(streams) % 2:  # otherwise the garbage collector frees them
        for each in sessions:
            each.close()
            assert (each.held_bytes, each.is_over, each.take_output(1)) == (0, True, b"")
        assert all(stream.is_closed and not stream.unsent_bytes for stream in streams)


def _use_session(choices: Choices, session: Session, other: Session) -> list:
    match choices.below(32):
        case 0:
            choices.one_of((session.close, session.ping, session.ping, session.announce_shutdown))()
        case 1:
            session.go_away(choices.below(3), bytes(choices.one_of(SIZES)))
        case 2:
            session.receive(choices.frame() if choices.below(4) else choices.take(choices.below(32)), 0)
        case 3:
            assert all(not each.is_closed for each in session.take_expired(choices.below(10)))
        case 4:
            return [session.request(choices.one_of(UNUSUAL_FIELDS))]
        case number if number < 12:
            return [session.request(REQUEST)]
        case _:
            output, split = session.take_output(choices.one_of(SIZES)), choices.below(256)
            other.receive(output[:split], 0)
            other.receive(output[split:], 0)
    return []


def _use_stream(choices: Choices, stream) -> None:
    headers = choices.one_of([fields.RESPONSE_HEADERS] * 8 + UNUSUAL_FIELDS)
    match choices.below(10):
        case 0:
            stream.send_headers(headers)
        case 1 | 2:
            stream.send_message(bytes(choices.one_of(SIZES)), not choices.below(4))
        case 3:
            stream.finish(headers)
        case 4:
            stream.respond(headers, bytes(choices.one_of(SIZES)), fields.OK_TRAILERS)
        case 5:
            stream.reset(choices.below(14))
        case 6:
            stream.open_window(choices.one_of((*SIZES, -1, 2**31 - 1)))
        case 7:
            stream.owner = choices.one_of((None, choices))
        case _:
            size, received, only = stream.next_size, stream.received_bytes, stream.only_message(1 << 20)
            taken = stream.take_message()
            assert (taken is not None) == (0 < size <= received)
            assert only is None or only == taken
            assert taken is None or (len(taken), stream.received_bytes) == (size - 5, received - size)
            assert not stream.is_closed or stream.window_bytes == -1


async def _disturb(choices: Choices, peer: Peer) -> None:
    match choices.below(12):
        case 0:
            choices.one_of((peer.resume_reading, peer.resume_reading, peer.stop_reading))()
        case 1:
            await asyncio.sleep(choices.one_of((0.01, 0.03, 0.3, 3, 16)))
        case 2 | 3 | 4:
            await settle()
        case _:
            peer.write(choices.frame())


async def server(choices: Choices) -> None:
    """A client sends anything. No request is dispatched twice, nothing leaks, and others are served."""
    async with simulated.serving(**SMALL_LIMITS, held_bytes_max=150_000) as port:

        @port.method
        async def direct(requests, context):
            await context.send_initial_metadata(())
            await requests.read_each(context.try_write)

        peer = await port.peer(window_bytes=choices.one_of(SIZES))
        for _ in range(6):
            method = choices.one_of(("Echo", "Hold", "Chat", "Hang", "direct", "Unknown"))
            extra = choices.one_of(([], [("grpc-encoding", "gzip")], [choices.header()]))
            peer.write(peer.request(method, choices.body()[:8_192], *extra, end=not choices.below(2))[1])
            for _ in range(choices.below(8)):
                if choices and not peer.socket.is_closing():
                    await _disturb(choices, peer)
            if port.service.held and not choices.below(2):
                calls, stream = choices.one_of(port.service.held)
                calls.respond(stream, bytes(choices.one_of(SIZES)))
                calls.flush()
        await settle()
        if choices.below(2):
            peer.socket.abort()
        assert (await (await port.peer()).call("Echo", message(b"ok"))).data == message(b"ok")
        assert len({stream.id for _, stream in port.service.held}) == len(port.service.held)
        await port.server.stop(choices.below(3))
        assert port.service.started == port.service.cancelled


async def client(choices: Choices) -> None:
    """A server sends anything. Every call ends by its deadline, and raises nothing but a gRPC status."""
    peers = []
    asyncio.get_running_loop().accept = lambda: peers.append(Peer(settings({}))) or peers[-1]

    async def read_all(call) -> None:
        with suppress(grpc.aio.AioRpcError):
            await call.initial_metadata()
            await call.read_each(call.try_write)
        call.trailers()

    async with Channel("server:1", None, Limits(**SMALL_LIMITS)) as channel:
        calls, readers = [], []
        for _ in range(6):
            requests = [bytes(choices.one_of(SIZES)) for _ in range(choices.below(3))]
            calls.append(channel.stream_stream("/a")(requests, timeout=choices.one_of((5, 5, 0.02))))
            readers.append(asyncio.create_task(read_all(calls[-1])))
            await settle()
            for _ in range(choices.below(8)):
                if choices and not peers[-1].socket.is_closing():
                    await _disturb(choices, peers[-1])
            if choices.below(8) == 1:
                choices.one_of(calls).cancel()
        await asyncio.wait_for(asyncio.gather(*readers), 6)


def run(data: bytes) -> None:
    """Runs the target that the first byte selects."""
    choices = Choices(data)
    target = choices.one_of((binding, server, client))
    if target is binding:
        binding(choices)
    else:
        simulated.run(simulated.checked(target(choices)))
