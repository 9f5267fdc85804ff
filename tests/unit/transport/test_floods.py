"""Each flood bound closes the connection that exceeds it, and leaves heavy legitimate use alone."""

from __future__ import annotations

import asyncio

import pytest
from grpc import StatusCode
from structlog.testing import capture_logs

from kvraft.transport import fields, floods
from kvraft.transport.limits import CONTINUATIONS_MAX, STREAMS_MAX
from tests.faults.hostile.http2 import DATA, PING, frame, headers, message
from tests.unit.transport.simulated import (
    CONTINUATION,
    LIMITS,
    PADDED,
    PRIORITY,
    data,
    fields_frame,
    header_frames,
    reset,
    serving,
    settings,
    window_update,
)

HELLO = message(b"hello")
PING_FRAME = frame(PING, 0, 0, bytes(8))
CONTROL_FRAMES = {
    "ping": PING_FRAME,
    "settings": settings({}),
    "priority": frame(PRIORITY, 0, 1, bytes(5)),
    "window update": window_update(0, 1),
    "empty data": frame(DATA, 0, 1),
    "padding": frame(DATA, PADDED, 1, b"\0"),
    "headers of a closed stream": fields_frame(3, []),
    "data of a closed stream": data(3, bytes(floods.IGNORED_BYTES_PER_FRAME)),
    "unknown type": frame(0x77, 0, 0, bytes(floods.IGNORED_BYTES_PER_FRAME)),
}


def cancelled_calls(peer, count: int) -> bytes:
    return b"".join(
        frames + reset(each) for each, frames in (peer.request("Echo", HELLO) for _ in range(count))
    )


@pytest.mark.parametrize("name", CONTROL_FRAMES)
async def test_control_frame_flood_closes_only_its_connection(name, monkeypatch):
    monkeypatch.setattr(floods, "CONTROL_BURST", 500)
    async with serving() as port:
        peer, other = await port.peer(), await port.peer()
        await peer.call("Hang", end=False)
        await peer.call("Unknown", end=False)
        await peer.send(CONTROL_FRAMES[name] * 400)
        assert not peer.is_closed
        await peer.send(CONTROL_FRAMES[name] * 200)
        assert peer.goaways[-1][1:] == (fields.ENHANCE_YOUR_CALM, b"too many control frames")
        assert (peer.is_closed, port.service.cancelled) == (True, 1)
        assert (await other.call("Echo", HELLO)).data == HELLO


async def test_pings_are_allowed_at_a_steady_rate_and_in_proportion_to_work(monkeypatch):
    monkeypatch.setattr(floods, "CONTROL_BURST", 200)
    async with serving() as port:
        peer = await port.peer()
        for _ in range(10):
            await peer.send(PING_FRAME * floods.CONTROL_PER_S)
            await asyncio.sleep(1)
        for _ in range(300):
            await peer.send(peer.request("Echo", HELLO)[1], PING_FRAME, window_update(0, 10))
        assert peer.ping_acks == 10 * floods.CONTROL_PER_S + 300


async def test_the_ping_of_a_unary_caller_is_acknowledged_with_its_next_response_or_soon():
    async with serving() as port:
        peer = await port.peer()
        await peer.send(PING_FRAME)
        assert peer.ping_acks == 1
        await peer.call("Echo", HELLO)
        await peer.send(PING_FRAME, window_update(0, 10))
        assert peer.ping_acks == 1
        await peer.call("Echo", HELLO)
        assert peer.ping_acks == 2
        for expected in (3, 4):
            await peer.send(PING_FRAME)
            await asyncio.sleep(0.1)
            assert peer.ping_acks == expected
        await peer.call("Chat", HELLO, end=False)
        await peer.send(PING_FRAME)
        assert peer.ping_acks == 5, "the bandwidth estimate of a stream needs the true round-trip time"


async def test_a_ping_does_not_delay_a_response_that_its_window_has_held():
    async with serving() as port:
        peer = await port.peer(window_bytes=1)
        echo = await peer.call("Echo", HELLO)
        await peer.send(PING_FRAME, window_update(1, 100))
        assert (echo.data, echo.code, peer.ping_acks) == (HELLO, StatusCode.OK, 1)


async def test_a_large_read_of_many_calls_lets_the_event_loop_run_before_the_next():
    async with serving() as port:
        peer = await port.peer()
        peer.socket.is_blocked = True
        calls = [peer.request("Echo", message(bytes(5_000))) for _ in range(100)]
        peer.write(b"".join(frames for _, frames in calls))
        peer.socket.deliver(256 << 10)
        assert not peer.socket.other.is_reading
        peer.socket.unblock()
        await asyncio.sleep(0.1)
        assert [peer.streams[stream_id].code for stream_id, _ in calls] == [StatusCode.OK] * 100


async def test_rapid_resets_close_the_connection():
    async with serving() as port:
        peer = await port.peer()
        await peer.send(cancelled_calls(peer, floods.RESETS_BURST))
        assert not peer.is_closed
        await peer.send(cancelled_calls(peer, 10))
        assert peer.goaways[-1][1:] == (fields.ENHANCE_YOUR_CALM, b"too many stream resets")
        assert port.service.batches == [], "a call that is cancelled in the same read is not started"


async def test_resets_that_the_client_provokes_count_too(monkeypatch):
    monkeypatch.setattr(floods, "RESETS_BURST", 100)
    async with serving() as port:
        peer = await port.peer()
        for _ in range(120):
            await peer.call("Echo", HELLO, ("key", "\0"))
        assert peer.goaways[-1][1:] == (fields.ENHANCE_YOUR_CALM, b"too many stream resets")


async def test_a_client_may_cancel_all_its_calls_every_second():
    async with serving() as port:
        peer = await port.peer()
        for _ in range(6):
            requests = dict(peer.request("Hold", HELLO) for _ in range(1_000))
            await peer.send(*requests.values())
            await asyncio.sleep(1)
            await peer.send(*map(reset, requests))
        assert (peer.is_closed, len(port.service.held)) == (False, 6_000)


async def test_a_busy_client_may_cancel_half_of_its_calls_at_any_rate(monkeypatch):
    monkeypatch.setattr(floods, "RESETS_BURST", 100)
    async with serving() as port:
        peer = await port.peer()
        for _ in range(10):
            await peer.send(*(peer.request("Echo", HELLO)[1] for _ in range(50)))
            await peer.send(cancelled_calls(peer, 50))
        assert (peer.is_closed, sum(port.service.batches)) == (False, 500)


async def test_too_many_continuation_frames_close_the_connection():
    block = headers("/test/Echo").ljust(10 * (CONTINUATIONS_MAX + 1), b"\x83")  # repeats `:method: POST`
    async with serving() as port:
        peer = await port.peer()
        for stream_id in (1, 3):
            await peer.send(header_frames(stream_id, block, size=10), data(stream_id, HELLO, end=True))
            assert peer.streams[stream_id].data == HELLO
        await peer.send(
            header_frames(5, block, size=10)[:19], frame(CONTINUATION, 0, 5) * (CONTINUATIONS_MAX + 1)
        )
        assert peer.is_closed


async def test_a_header_compression_bomb_is_not_expanded():
    indexed = b"\x40\1k\x7f\xa1\x1e" + b"v" * 4_000
    async with serving() as port:
        peer = await port.peer()
        await peer.send(header_frames(1, headers("/test/Echo") + indexed + b"\xbe" * 50_000, end=True))
        assert peer.streams[1].code is StatusCode.RESOURCE_EXHAUSTED
        assert max(map(len, port.server.heads)) < 40_000


async def test_client_that_reads_no_ping_acks_is_disconnected():
    async with serving() as port:
        peer = await port.peer()
        peer.stop_reading()
        await peer.call("Chat", message(bytes(100_000)))
        for _ in range(20):
            await peer.send(PING_FRAME * floods.CONTROL_PER_S)
            await asyncio.sleep(1)
        assert peer.is_closed


async def test_client_that_reads_no_responses_is_disconnected():
    async with serving() as port:
        peer = await port.peer()
        peer.stop_reading()
        await peer.call("Chat", message(bytes(100_000)))
        for _ in range(5):
            await peer.send(*(peer.request("Echo", HELLO)[1] for _ in range(500)))
        await asyncio.sleep(LIMITS.keepalive_interval_s + LIMITS.keepalive_timeout_s + 1)
        assert peer.is_closed
        assert sum(port.service.batches) <= STREAMS_MAX


async def test_queued_frames_are_bounded(monkeypatch):
    monkeypatch.setattr(floods, "QUEUED_FRAMES_MAX", 100)
    async with serving() as port:
        peer = await port.peer()
        peer.stop_reading()
        await peer.call("Chat", message(bytes(100_000)))
        with capture_logs() as logs:
            for _ in range(110):
                await peer.call("Unknown")
        assert [each["cause"] for each in logs] == ["too many unread frames"]


async def test_streams_beyond_the_limit_are_not_started():
    async with serving() as port:
        peer = await port.peer()
        await peer.send(*(peer.request("Hold", HELLO)[1] for _ in range(STREAMS_MAX)))
        extra = await peer.call("Hold", HELLO)
        assert peer.is_closed or extra.reset_code == fields.REFUSED_STREAM
        assert len(port.service.held) == STREAMS_MAX
