"""A channel against scripted servers. Includes the HTTP/2 cases of gRPC's interoperability specification."""

from __future__ import annotations

import asyncio
import gzip
import struct
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
from grpc import StatusCode

from kvraft.transport import client_call, fields
from kvraft.transport.channel import Channel
from kvraft.v1 import kv_pb2
from tests.faults.hostile.http2 import GOAWAY, PING, frame, message
from tests.unit.transport.simulated import (
    LIMITS,
    MAX_STREAMS,
    OK_HEADERS,
    Peer,
    data,
    fields_frame,
    now,
    reset,
    serving,
    settings,
    settle,
    status_of,
)

HELLO = message(b"hello")
HEADERS_1 = fields_frame(1, OK_HEADERS)
OK_1 = fields_frame(1, [("grpc-status", "0")], end=True)


def response(stream_id: int) -> bytes:
    trailers = fields_frame(stream_id, [("grpc-status", "0")], end=True)
    return fields_frame(stream_id, OK_HEADERS) + data(stream_id, HELLO) + trailers


def goaway(last_stream_id: int) -> bytes:
    return frame(GOAWAY, 0, 0, struct.pack(">II", last_stream_id, fields.NO_ERROR))


@asynccontextmanager
async def scripted(greeting: bytes = settings({}), **limits):
    """Yields a channel, and a list that gets the server's side of each of its connections."""
    peers = []
    asyncio.get_running_loop().accept = lambda: peers.append(Peer(greeting)) or peers[-1]
    async with Channel("server:1", None, replace(LIMITS, **limits)) as channel:
        yield channel, peers


async def start(channel, **options):
    call = channel.unary_unary("/test/Echo")(b"hello", **options)
    await settle()
    return call


async def test_goaway_finishes_accepted_calls_and_fails_the_rest():
    async with scripted() as (channel, peers):
        accepted, refused = await start(channel), await start(channel)
        await peers[0].send(goaway(1))
        later = await start(channel)
        await peers[0].send(response(1))
        await peers[1].send(response(1))
        assert (await accepted, await later) == (b"hello", b"hello")
        assert (await status_of(refused))[0] is StatusCode.UNAVAILABLE
        assert [each.is_closed for each in peers] == [True, False]


FAILURES = {
    "rst_after_header": (HEADERS_1 + reset(1, fields.NO_ERROR), StatusCode.INTERNAL),
    "rst_during_data": (HEADERS_1 + data(1, HELLO[:7]) + reset(1, fields.NO_ERROR), StatusCode.INTERNAL),
    "rst_after_data": (HEADERS_1 + data(1, HELLO) + reset(1, fields.NO_ERROR), StatusCode.INTERNAL),
    "refused": (reset(1, fields.REFUSED_STREAM), StatusCode.UNAVAILABLE),
    "cancelled": (reset(1, fields.CANCEL), StatusCode.CANCELLED),
    "inadequate security": (reset(1, 12), StatusCode.PERMISSION_DENIED),
    "no trailers": (HEADERS_1 + data(1, HELLO, end=True), StatusCode.UNKNOWN),
    "no message": (HEADERS_1 + OK_1, StatusCode.UNIMPLEMENTED),
    "two messages": (HEADERS_1 + data(1, HELLO * 2) + OK_1, StatusCode.UNIMPLEMENTED),
    "truncated message": (HEADERS_1 + data(1, HELLO[:-1]) + OK_1, StatusCode.INTERNAL),
    "large message": (HEADERS_1 + data(1, b"\0\xff\xff\xff\xff"), StatusCode.RESOURCE_EXHAUSTED),
    "unknown status": (fields_frame(1, [*OK_HEADERS, ("grpc-status", "99")], end=True), StatusCode.UNKNOWN),
    "proxy error": (fields_frame(1, [(":status", "503")]) + data(1, b"<html>"), StatusCode.UNAVAILABLE),
    "not found": (fields_frame(1, [(":status", "404")], end=True), StatusCode.UNIMPLEMENTED),
}


@pytest.mark.parametrize("name", FAILURES)
async def test_an_invalid_response_fails_only_its_call(name):
    frames, code = FAILURES[name]
    async with scripted() as (channel, peers):
        failed, other = await start(channel), await start(channel)
        await peers[0].send(frames, response(3))
        assert ((await status_of(failed))[0], await other) == (code, b"hello")


async def test_undecodable_response_fails_with_internal():
    async with scripted() as (channel, peers):
        call = channel.unary_unary("/test/Get", response_deserializer=kv_pb2.GetResponse.FromString)(b"")
        await settle()
        await peers[0].send(HEADERS_1, data(1, message(b"\xff")))
        assert await status_of(call) == (StatusCode.INTERNAL, "cannot decode a message")


async def test_channel_acknowledges_pings_during_a_call():
    ping = frame(PING, 0, 0, bytes(8))
    async with scripted() as (channel, peers):
        call = await start(channel)
        await peers[0].send(ping, HEADERS_1, ping, ping, data(1, HELLO), ping, OK_1)
        assert (await call, peers[0].ping_acks) == (b"hello", 4)


async def test_calls_queue_at_the_max_streams_limit():
    async with scripted(settings({MAX_STREAMS: 1})) as (channel, peers):
        calls = [await start(channel) for _ in range(11)]
        calls.pop(5).cancel()
        for number, call in enumerate(calls, 1):
            assert len(peers[0].streams) == number
            await peers[0].send(response(max(peers[0].streams)))
            assert await call == b"hello"


async def test_a_call_that_waits_for_a_stream_ends_with_its_deadline_or_a_goaway():
    async with scripted(settings({MAX_STREAMS: 1})) as (channel, peers):
        first, expiring, waiting = await start(channel), await start(channel, timeout=1), await start(channel)
        assert (await status_of(expiring))[0] is StatusCode.DEADLINE_EXCEEDED
        await peers[0].send(goaway(1), response(1))
        assert (await first, (await status_of(waiting))[0]) == (b"hello", StatusCode.UNAVAILABLE)


async def test_a_deadline_is_sent_and_enforced():
    async with scripted() as (channel, peers):
        call = await start(channel, timeout=2)
        await peers[0].send(HEADERS_1)
        assert ((await status_of(call))[0], round(now(), 2)) == (StatusCode.DEADLINE_EXCEEDED, 2)
        await settle()
        stream = peers[0].streams[1]
        assert (stream.fields["grpc-timeout"], stream.reset_code) == ("2001m", fields.CANCEL)


async def test_a_reset_that_overtakes_the_timer_is_a_deadline(monkeypatch):
    async with scripted() as (channel, peers):
        call = await start(channel, timeout=2)
        monkeypatch.setattr(client_call, "monotonic", lambda: 3)
        await peers[0].send(reset(1))
        assert (await status_of(call))[0] is StatusCode.DEADLINE_EXCEEDED


async def test_a_deadline_that_passes_during_decompression_is_reported():
    compressed = message(gzip.compress(bytes(100_000)), compressed=True)
    async with scripted() as (channel, peers):
        call = await start(channel, timeout=0.005)
        await peers[0].send(fields_frame(1, [*OK_HEADERS, ("grpc-encoding", "gzip")]), data(1, compressed))
        assert (await status_of(call))[0] is StatusCode.DEADLINE_EXCEEDED


async def test_cancelling_the_reader_cancels_the_handler():
    async with serving() as port:
        reader = asyncio.ensure_future(port.channel().unary_unary("/test/Hang")(b""))
        await settle()
        reader.cancel()
        await settle()
        assert (port.service.started, port.service.cancelled) == (1, 1)


async def test_a_failing_request_source_cancels_the_call():
    async def requests():
        yield b"hello"
        await settle()
        raise KeyError

    async with serving() as port:
        call = port.channel().stream_unary("/test/Hang")(requests())
        assert await status_of(call) == (StatusCode.CANCELLED, "cannot send a request: KeyError()")
        await settle()
        assert port.service.cancelled == 1


async def test_a_request_over_the_limit_is_not_sent():
    async with scripted(message_bytes_max=4) as (channel, peers):
        assert await status_of(await start(channel)) == (
            StatusCode.RESOURCE_EXHAUSTED,
            "CLIENT: Sent message larger than max (5 vs. 4)",
        )
        assert not any(each.data for each in peers[0].streams.values())


@pytest.mark.parametrize("how", ["closed", "silent"])
async def test_a_lost_connection_fails_its_calls_and_is_replaced(how):
    async with scripted() as (channel, peers):
        call = await start(channel)
        if how == "closed":
            peers[0].socket.abort()
        peers[0].answers_pings = False
        code, details = await status_of(call)
        assert (code, "keepalive" in details) == (StatusCode.UNAVAILABLE, how == "silent")
        calls = [channel.unary_unary("/test/Echo")(b"") for _ in range(2)]
        await settle()
        await peers[1].send(response(1), response(3))
        assert ([await each for each in calls], len(peers)) == ([b"hello"] * 2, 2)


async def test_handshake_times_out_without_server_settings():
    async with scripted(b"") as (channel, _):
        assert await status_of(await start(channel)) == (
            StatusCode.UNAVAILABLE,
            "failed to connect to server:1: the handshake timed out",
        )


async def test_only_wait_for_ready_waits_for_the_server():
    async with serving() as port, Channel("server:1", None, LIMITS) as channel:
        waiting = await start(channel, wait_for_ready=True)
        assert await status_of(await start(channel)) == (
            StatusCode.UNAVAILABLE,
            "failed to connect to server:1: Connection refused",
        )
        await asyncio.sleep(5)
        asyncio.get_running_loop().accept = port.accept
        assert await waiting == b"hello"


async def test_an_invalid_host_name_is_unavailable():
    async with Channel("a..b:1", None, LIMITS) as channel:
        assert (await status_of(await start(channel)))[0] is StatusCode.UNAVAILABLE


@pytest.mark.parametrize("greeting", [settings({}), b""], ids=["open", "connecting"])
async def test_closing_a_channel_fails_its_calls(greeting):
    async with scripted(greeting) as (channel, peers):
        call = await start(channel)
        await channel.close()
        for each in (call, await start(channel)):
            assert await status_of(each) == (StatusCode.UNAVAILABLE, "the channel was closed")
        assert [each.is_closed for each in peers] == [True]


async def test_trailers_end_an_unfinished_request_without_an_error():
    async def endless():
        yield b"hello"
        await asyncio.Event().wait()

    async with scripted() as (channel, peers):
        call = channel.stream_unary("/test/Echo")(endless())
        await settle()
        await peers[0].send(response(1))
        assert await call == b"hello"
        await settle()
        assert peers[0].streams[1].reset_code == fields.NO_ERROR
