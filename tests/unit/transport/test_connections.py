"""The life of a server's connections: admission, timeouts, keepalive and graceful close."""

from __future__ import annotations

import asyncio
from itertools import pairwise

import pytest
from grpc import StatusCode

from kvraft.transport import fields
from kvraft.transport.connection import LINGER_ROUNDS, LINGER_S
from kvraft.transport.server_connection import GOAWAY_WAIT_S
from tests.faults.hostile.http2 import ACK, PING, PREFACE, frame, message
from tests.unit.transport.simulated import LIMITS, Peer, connect, data, now, serving, settings, settle

HELLO = message(b"hello")
ANY_STREAM = 2**31 - 1


async def closes_after(peer, seconds: float, *, within_s: float = 0.5) -> None:
    await asyncio.sleep(seconds - 0.1)
    assert not peer.is_closed
    await asyncio.sleep(within_s)
    assert peer.is_closed


async def test_a_connection_beyond_the_limit_is_closed_until_one_ends():
    async with serving(connections_max=2) as port:
        silent, active, refused = await port.peer(greeting=b""), await port.peer(), await port.peer()
        assert [each.is_closed for each in (silent, active, refused)] == [False, False, True]
        silent.socket.abort()
        await settle()
        assert (await (await port.peer()).call("Echo", HELLO)).data == HELLO


async def test_the_limit_holds_for_connections_that_are_accepted_together():
    async with serving(connections_max=2) as port:
        peers = [Peer(PREFACE + settings({})) for _ in range(4)]
        for peer, accepted in [(each, port.accept()) for each in peers]:
            connect(peer, accepted)
        await settle()
        assert [each.is_closed for each in peers] == [False, False, True, True]


@pytest.mark.parametrize(
    "greeting", [b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", PREFACE + frame(PING, 0, 0, bytes(8))]
)
async def test_an_invalid_preface_closes_the_connection(greeting):
    async with serving() as port:
        assert (await port.peer(greeting=greeting)).is_closed


@pytest.mark.parametrize("timeout_s", [3, 15])
async def test_a_slow_handshake_times_out(timeout_s):
    async with serving(handshake_timeout_s=timeout_s) as port:
        peer = await port.peer(greeting=b"")
        for number, each in enumerate(PREFACE):
            asyncio.get_running_loop().call_later(number, peer.write, bytes([each]))
        await closes_after(peer, timeout_s)


async def test_an_unanswered_ping_closes_the_connection():
    async with serving() as port:
        peer = await port.peer()
        peer.answers_pings = False
        await peer.call("Hang")
        await closes_after(peer, LIMITS.keepalive_interval_s + LIMITS.keepalive_timeout_s)
        assert (peer.pings, port.service.cancelled) == (1, 1)


async def test_other_work_runs_while_the_calls_of_a_dead_client_end():
    """A gateway has many connections. A leader that ended all their calls at once would miss heartbeats."""
    async with serving(connections_max=20) as port:
        peers = [await port.peer() for _ in range(20)]
        for peer in peers:
            await peer.send(*(peer.request("Hang")[1] for _ in range(50)))
        assert port.service.started == 1_000
        for peer in peers:
            peer.socket.abort()
        ended = [0]
        for _ in range(1_000):
            await asyncio.sleep(0)
            ended.append(port.service.cancelled)
        assert ended[-1] == 1_000
        assert max(after - before for before, after in pairwise(ended)) <= 100


async def test_calls_of_closed_connections_end_as_fast_as_new_ones_start():
    """A closed connection no longer counts against the limits, so its calls must not pile up."""
    async with serving() as port:
        running = []
        for peer in [await port.peer() for _ in range(10)]:
            peer.write(b"".join(peer.request("Hang")[1] for _ in range(500)))
            await asyncio.sleep(0)
            peer.socket.abort()
            await asyncio.sleep(0)
            running.append(port.service.started - port.service.cancelled)
        await settle()
        assert port.service.cancelled == 5_000
        assert max(running) <= 1_000


async def test_a_quiet_stream_keeps_its_connection():
    async with serving() as port:
        peer = await port.peer()
        await peer.call("Hang")
        await asyncio.sleep(3 * LIMITS.idle_timeout_s + 1)
        assert (peer.is_closed, peer.goaways) == (False, [])
        assert peer.pings == 3 * LIMITS.idle_timeout_s // LIMITS.keepalive_interval_s


async def test_a_connection_is_closed_when_idle_but_not_between_short_calls():
    async with serving() as port:
        peer = await port.peer()
        for _ in range(3):
            await asyncio.sleep(LIMITS.idle_timeout_s - 20)
            assert (await peer.call("Echo", HELLO)).code is StatusCode.OK
        await closes_after(peer, LIMITS.idle_timeout_s, within_s=2 * LIMITS.keepalive_interval_s)
        assert peer.goaways == [(ANY_STREAM, fields.NO_ERROR, b""), (5, fields.NO_ERROR, b"")]


async def test_a_graceful_stop_serves_open_calls_and_calls_in_transit():
    async with serving() as port:
        peer = await port.peer()
        peer.answers_pings = False
        before = await peer.call("Chat", end=False)
        stopping = asyncio.create_task(port.server.stop(60))
        await settle()
        assert (peer.goaways, peer.pings) == ([(ANY_STREAM, fields.NO_ERROR, b"")], 1)
        in_transit = await peer.call("Echo", HELLO)
        await peer.send(frame(PING, ACK, 0, bytes(8)))
        after = await peer.call("Hang")
        assert (peer.goaways[1][0], after.code, port.service.started) == (3, None, 0)
        assert (await port.peer()).is_closed
        await peer.send(data(1, HELLO, end=True))
        assert [(each.code, each.data) for each in (before, in_transit)] == [(StatusCode.OK, HELLO)] * 2
        assert stopping.done()


async def test_a_graceful_stop_gives_up_on_silent_clients():
    async with serving() as port:
        (await port.peer()).stop_reading()
        await port.peer(greeting=b"")
        await port.server.stop(60)
        assert now() < GOAWAY_WAIT_S + (LINGER_ROUNDS + 2) * LINGER_S


async def test_a_graceful_stop_lets_a_slow_client_read_its_response():
    async with serving() as port:
        peer = await port.peer()
        peer.stop_reading()
        response = await peer.call("Echo", HELLO)
        asyncio.get_running_loop().call_later(3 * LINGER_S, peer.resume_reading)
        await port.server.stop(60)
        assert (response.code, response.data) == (StatusCode.OK, HELLO)


async def test_calls_are_cancelled_after_the_grace_period():
    async with serving() as port:
        await (await port.peer()).call("Hang")
        await port.server.stop(3)
        assert (round(now()), port.service.cancelled) == (3, 1)
