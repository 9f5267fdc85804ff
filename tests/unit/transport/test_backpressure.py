"""Flow control in both directions, admission of large messages, and the memory limit of a server."""

from __future__ import annotations

import asyncio

import pytest
from grpc import StatusCode

from kvraft.transport.connection import WRITE_BYTES
from kvraft.transport.limits import SMALL_MESSAGE_BYTES
from tests.faults.hostile.http2 import message
from tests.unit.transport.simulated import (
    LIMITS,
    SOCKET_BUFFER_BYTES,
    data,
    reset,
    serving,
    settle,
    window_update,
)

WINDOW = LIMITS.window_bytes
LARGE = bytes(4 * WINDOW)
LARGE_PREFIX = message(LARGE)[:5]


class Source:
    """Counts the messages that were taken from it."""

    def __init__(self, count: int, size: int) -> None:
        self.count, self.size, self.taken_bytes = count, size, 0

    async def messages(self, *_):
        for _ in range(self.count):
            self.taken_bytes += self.size
            yield bytes(self.size)


@pytest.mark.parametrize(("count", "size"), [(1_000, 1_000), (10, len(LARGE))])
async def test_a_slow_handler_stops_the_client(count, size):
    source, may_read = Source(count, size), asyncio.Event()
    async with serving() as port:

        @port.method
        async def upload(requests, context):
            await requests.read()
            await may_read.wait()
            yield b"%d" % (1 + len([each async for each in requests]))

        call = port.channel().stream_unary("/test/upload")(source.messages())
        await asyncio.sleep(60)
        assert source.taken_bytes <= WINDOW + SMALL_MESSAGE_BYTES + 2 * size
        may_read.set()
        assert await call == b"%d" % count


@pytest.mark.parametrize(("count", "size"), [(1_000, 1_000), (10, len(LARGE))])
async def test_a_slow_caller_stops_the_handler_but_not_other_calls(count, size):
    source = Source(count, size)
    async with serving() as port:
        port.method(source.messages)
        channel = port.channel()
        call = channel.unary_stream("/test/messages")(b"")
        await call.read()
        await asyncio.sleep(60)
        assert source.taken_bytes <= WINDOW + SMALL_MESSAGE_BYTES + 2 * size
        assert await channel.unary_unary("/test/Echo")(LARGE) == LARGE
        assert len([each async for each in call]) == count - 1


async def test_a_full_socket_stops_the_handler_despite_a_large_window():
    source = Source(2_000, 1_000)
    async with serving() as port:
        port.method(source.messages)
        peer = await port.peer()
        peer.stop_reading()
        response = await peer.call("messages")
        assert source.taken_bytes <= SOCKET_BUFFER_BYTES + WRITE_BYTES + 2 * SMALL_MESSAGE_BYTES
        assert port.server.held_bytes >= SOCKET_BUFFER_BYTES
        peer.resume_reading()
        await settle()
        assert (response.code, len(response.data)) == (StatusCode.OK, 2_000 * 1_005)


@pytest.mark.parametrize("method", ["try_write", "try_queue"])
async def test_a_write_that_cannot_wait_refuses_under_backpressure(method):
    async with serving() as port:

        @port.method
        async def direct(requests, context):
            await context.send_initial_metadata(())
            context.set_trailing_metadata(
                [("sent", str(sum(getattr(context, method)(bytes(995)) for _ in range(99))))]
            )

        peer = await port.peer(window_bytes=0)
        response = await peer.call("direct")
        await peer.send(window_update(1, 1 << 20))
        assert int(response.fields["sent"]) == len(response.data) / 1_000 == SMALL_MESSAGE_BYTES // 1_000 + 1


@pytest.mark.parametrize("release", [window_update(1, 1_000), reset(1)], ids=["read", "cancelled"])
async def test_when_sent_waits_until_a_response_is_released(release):
    released = []
    async with serving() as port:
        peer = await port.peer(window_bytes=0)
        await peer.call("Hold", message(b""))
        calls, stream = port.service.held[0]
        calls.respond(stream, b"response")
        calls.when_sent(stream, lambda: released.append(True))
        calls.flush()
        await settle()
        assert released == []
        await peer.send(release)
        assert released == [True]


async def test_a_client_that_ignores_the_window_is_stopped():
    async with serving() as port:
        peer = await port.peer()
        await peer.call("Hang", message(LARGE), end=False)
        await asyncio.sleep(2)
        assert peer.is_closed or peer.streams[1].reset_code
        assert port.server.held_bytes == 0


async def test_many_large_uploads_on_one_connection_fit_in_bounded_memory():
    count, upload_bytes_max = 100, 4 * len(LARGE)
    held_bytes_max = count * (WINDOW + 4_096) + 2 * upload_bytes_max
    assert held_bytes_max < count * len(LARGE) / 2
    async with serving(upload_bytes_max=upload_bytes_max, held_bytes_max=held_bytes_max) as port:

        @port.method
        async def measure(requests, context):
            yield b"%d" % len(await requests.read())

        call = port.channel().unary_unary("/test/measure")
        assert await asyncio.gather(*(call(LARGE) for _ in range(count))) == [b"%d" % len(LARGE)] * count


async def test_uploads_are_admitted_in_order_as_others_finish_or_are_cancelled():
    async with serving(upload_bytes_max=1) as port:
        peer = await port.peer()
        uploads = [await peer.call("Echo", LARGE_PREFIX, end=False) for _ in range(4)]
        assert [each.window_updates > 0 for each in uploads] == [True, False, False, False]
        await peer.send(reset(3), data(1, LARGE, end=True))
        assert [each.window_updates > 0 for each in uploads] == [True, False, True, False]
        await peer.send(reset(5))
        assert uploads[3].window_updates >= len(LARGE)


@pytest.mark.parametrize("how", ["reset", "disconnect"])
async def test_a_thousand_waiting_uploads_may_end_at_once(how):
    async with serving(upload_bytes_max=1) as port:
        peer = await port.peer()
        requests = dict(peer.request("Echo", LARGE_PREFIX, end=False) for _ in range(1_000))
        await peer.send(*requests.values())
        if how == "reset":
            await peer.send(*map(reset, requests))
            assert (await peer.call("Echo", LARGE_PREFIX, end=False)).window_updates >= len(LARGE)
        peer.socket.abort()
        await settle()
        assert port.server.held_bytes == 0


async def test_the_connection_with_the_largest_buffers_is_closed_at_the_limit():
    request = message(bytes(10_000))
    async with serving(held_bytes_max=1_000_000) as port:
        small, large = await port.peer(window_bytes=0), await port.peer(window_bytes=0)
        for peer, count in ((large, 60), (small, 10)):
            await peer.send(*(peer.request("Echo", request)[1] for _ in range(count)))
        assert not large.is_closed
        await small.send(*(small.request("Echo", request)[1] for _ in range(35)))
        assert (small.is_closed, large.is_closed) == (False, True)
        assert 450_000 < port.server.held_bytes < 1_000_000


async def test_the_headers_of_open_calls_count_as_held():
    async with serving(held_bytes_max=1_000_000) as port:
        peer = await port.peer()
        await peer.send(*(peer.request("Hang", b"", ("key", f"{n:30000}"))[1] for n in range(40)))
        assert peer.is_closed
