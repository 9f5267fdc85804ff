"""Calls to a node of another cell, over a real connection: on a stream if the node has one, else unary."""

from __future__ import annotations

import asyncio
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from types import SimpleNamespace

import grpc
import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import (
    ExchangeRequest,
    ProposeRequest,
    ProposeResponse,
    ReadRowsRequest,
    ReadRowsResponse,
    TunnelRequest,
    TunnelResponse,
)
from kvraft.internal.v1.cell_peer_pb2_grpc import (
    CellPeerServiceServicer,
    add_CellPeerServiceServicer_to_server,
)
from kvraft.peers import cell_stream, channels
from kvraft.peers.cell_links import CellLinks
from kvraft.v1.cell_pb2 import ShardMap
from kvraft.wire import servers
from tests.support.fakes.servers import TRANSPORTS

PATIENCE_S = 30


class Peer(CellPeerServiceServicer):
    """Echoes commands. One that begins with `wait` is answered after its event in `released`."""

    def __init__(self, transport: str) -> None:
        self.transport = transport
        self.has_exchange = True
        self.streams = Counter[str]()
        self.frames: list[list[bytes]] = []
        self.commands: list[bytes] = []
        self.cancelled: list[bytes] = []
        self.released = defaultdict[bytes, asyncio.Event](asyncio.Event)

    async def Propose(self, request: ProposeRequest, _context: object) -> ProposeResponse:  # noqa: N802
        self.commands.append(command := request.command)
        assert command != b"bug"
        if command.startswith(b"wait"):
            try:
                await self.released[command].wait()
            except asyncio.CancelledError:
                self.cancelled.append(command)
                raise
        return ProposeResponse(answer=bytes(channels.MESSAGE_BYTES_MAX) if command == b"huge" else command)

    async def ReadRows(self, request: ReadRowsRequest, _context: object) -> ReadRowsResponse:  # noqa: N802
        return ReadRowsResponse(revision=request.envelope.cell_id)

    async def Tunnel(self, _requests: object, context) -> None:  # noqa: N802
        await context.write(TunnelResponse())
        await asyncio.Event().wait()

    async def Exchange(self, requests: AsyncIterator[ExchangeRequest], context) -> None:  # noqa: N802
        async def noted() -> AsyncIterator[ExchangeRequest]:
            async for frame in requests:
                self.frames.append([each.propose.command for each in frame.calls])
                yield frame

        if not self.has_exchange:
            self.streams["refused"] += 1
            await context.abort(grpc.StatusCode.UNIMPLEMENTED, "unknown method")
        self.streams["opened"] += 1
        try:
            await cell_stream.serve(self, noted(), context)
        finally:
            self.streams["closed"] += 1

    def run(self, story: Callable[[], Awaitable[None]]) -> None:
        async def whole() -> None:
            self.server = servers.server(channels.LIMITS, self.transport)
            add_CellPeerServiceServicer_to_server(self, self.server)
            address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
            await self.server.start()
            shard_map = ShardMap(cells=[{"cell_id": 1, "members": [{"peer_address": address}]}])
            cells = SimpleNamespace(shard_map=lambda: shard_map, state={}, now_s=time.monotonic)
            cells.spawn, cells.has_stopped = asyncio.create_task, False
            self.links = CellLinks(cells, "test", None, self.transport)
            try:
                async with asyncio.timeout(PATIENCE_S):
                    self.callee = await self._connect()
                    await story()
            finally:
                await self.links.close()
                await self.server.stop(None)

        asyncio.run(whole())

    async def _connect(self) -> cell_stream.Callee:
        while True:
            with suppress(RequestError):
                return (await self.links.connect(1))[1]

    async def propose(self, command: bytes, timeout_s: float = PATIENCE_S) -> bytes:
        return (await self.callee.call("Propose", ProposeRequest(command=command), timeout_s)).answer

    async def open_stream(self) -> None:
        await self.callee.call("ReadRows", ReadRowsRequest(), PATIENCE_S)
        await until(lambda: self.callee.has_stream)


async def until(condition: Callable[[], object]) -> None:
    while not condition():  # noqa: ASYNC110
        await asyncio.sleep(0.005)


@pytest.fixture(params=TRANSPORTS)
def peer(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Peer:
    monkeypatch.setattr(cell_stream, "REOPEN_S", 0)
    return Peer(request.param)


def test_the_calls_of_one_moment_share_a_frame_and_end_in_any_order(peer: Peer) -> None:
    async def story() -> None:
        await peer.open_stream()
        slow, *others = (asyncio.create_task(peer.propose(each)) for each in (b"wait", b"a", b"b"))
        assert await asyncio.gather(*others) == [b"a", b"b"]
        assert (await peer.links.read_rows(1, ReadRowsRequest())).revision == 1  # it has its envelope
        peer.released[b"wait"].set()
        assert await slow == b"wait"
        assert peer.frames == [[b"wait", b"a", b"b"], [b""]]
        assert peer.streams == {"opened": 1}

    peer.run(story)


def test_calls_that_together_exceed_a_message_are_split(peer: Peer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cell_stream, "CALL_BYTES_MAX", channels.MESSAGE_BYTES_MAX)
    commands = [bytes([each]) * (6 << 20) for each in range(3)]

    async def story() -> None:
        await peer.open_stream()
        assert await asyncio.gather(*map(peer.propose, commands)) == commands
        assert list(map(len, peer.frames)) == [1, 1, 1]

    peer.run(story)


def test_a_large_call_does_not_occupy_the_stream(peer: Peer) -> None:
    async def story() -> None:
        await peer.open_stream()
        command = bytes(1 << 20)
        assert await peer.propose(command) == command
        assert peer.frames == []
        with pytest.raises(grpc.aio.AioRpcError) as failure:
            await peer.propose(b"wait" + command, 0.01)
        assert failure.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED

    peer.run(story)


def test_an_interrupted_tunnel_fails_like_a_broken_one(peer: Peer) -> None:
    async def story() -> None:
        (address,) = peer.links.addresses(1)
        tunnel = peer.links.open_tunnel(1, address, TunnelRequest())
        await tunnel.read()
        asyncio.get_running_loop().call_soon(peer.links._tunnels.of(address).interrupt)
        for _ in ("a pending read", "a later one"):
            with pytest.raises(RequestError) as failure:
                await tunnel.read()
            assert failure.value.reason is Reason.NO_LEADER
        tunnel.close()

    peer.run(story)


def test_a_node_without_the_stream_gets_each_call_once_until_it_is_upgraded(
    peer: Peer, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        peer.has_exchange = False
        monkeypatch.setattr(cell_stream, "REOPEN_S", 3_600)
        assert await peer.propose(b"1") == b"1"
        await until(lambda: not peer.callee._tasks)
        assert await peer.propose(b"2") == b"2"
        assert peer.streams == {"refused": 1}
        peer.has_exchange = True
        monkeypatch.setattr(cell_stream, "REOPEN_S", 0)
        await peer.open_stream()
        assert await peer.propose(b"3") == b"3"
        assert (peer.commands, peer.frames) == ([b"1", b"2", b"3"], [[b"3"]])

    peer.run(story)


@pytest.mark.parametrize("command", [b"bug", b"huge"])
def test_a_call_without_a_response_fails_alone(peer: Peer, command: bytes) -> None:
    async def story() -> None:
        await peer.open_stream()
        other = asyncio.create_task(peer.propose(b"wait"))
        with pytest.raises(RequestError) as failure:
            await peer.links.propose(1, command, grows_state=False, traces=())
        assert failure.value.applied == "unknown"
        peer.released[b"wait"].set()
        assert await other == b"wait"
        assert peer.streams == {"opened": 1}

    peer.run(story)


def test_a_call_that_times_out_is_withdrawn_after_the_others_have_ended(peer: Peer) -> None:
    async def story() -> None:
        await peer.open_stream()
        patient = asyncio.create_task(peer.propose(b"wait 1"))
        with pytest.raises(grpc.aio.AioRpcError) as failure:
            await peer.propose(b"wait 2", 0.01)
        assert failure.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        assert not peer.callee.has_stream
        await until(lambda: len(peer.commands) == 2)
        await peer.open_stream()
        peer.released[b"wait 1"].set()
        assert await patient == b"wait 1"
        await until(lambda: peer.cancelled and peer.streams["closed"])
        assert (peer.cancelled, peer.streams) == ([b"wait 2"], {"opened": 2, "closed": 1})
        assert await peer.propose(b"next") == b"next"
        assert peer.frames[-1] == [b"next"]

    peer.run(story)


def test_a_caller_that_stops_waiting_leaves_the_stream_open(peer: Peer) -> None:
    async def story() -> None:
        await peer.open_stream()
        gone = asyncio.create_task(peer.propose(b"wait"))
        await until(lambda: peer.commands)
        gone.cancel()
        peer.released[b"wait"].set()
        assert await peer.propose(b"next") == b"next"
        assert peer.streams == {"opened": 1}

    peer.run(story)


def test_a_broken_stream_leaves_sent_proposals_in_doubt_and_later_ones_unapplied(peer: Peer) -> None:
    async def story() -> None:
        await peer.open_stream()
        sent = asyncio.create_task(peer.links.propose(1, b"wait", grows_state=False, traces=()))
        await until(lambda: peer.commands)
        await peer.server.stop(None)
        with pytest.raises(RequestError) as failure:
            await sent
        assert failure.value.applied == "unknown"
        assert peer.links.failing_since_s(1) is not None
        assert not peer.callee.has_stream
        if peer.transport == "nghttp2":  # grpcio may still report its connection as ready
            await until(lambda: not peer.callee.channel._connections[-1].is_usable)
            with pytest.raises(RequestError) as failure:
                await peer.links.propose(1, b"later", grows_state=False, traces=())
            assert (failure.value.reason, failure.value.applied) == (Reason.NO_LEADER, "no")

    peer.run(story)


def test_a_caller_stays_within_the_limit_of_a_stream(peer: Peer, monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        monkeypatch.setattr(cell_stream, "CALLS_MAX", 3)
        await peer.open_stream()
        commands = [b"%d" % each for each in range(4)]
        assert await asyncio.gather(*map(peer.propose, commands)) == commands
        assert peer.frames == [commands[:3]]

    peer.run(story)


def test_a_stream_with_too_many_calls_is_closed(peer: Peer) -> None:
    async def story() -> None:
        calls = [{"id": each, "propose": {"command": b"c"}} for each in range(cell_stream.CALLS_MAX + 1)]
        call = peer.callee.stub.Exchange(iter([ExchangeRequest(calls=calls)]))
        assert [each async for each in call] == []
        assert not peer.commands

    peer.run(story)


def test_an_idle_stream_is_closed(peer: Peer) -> None:
    async def story() -> None:
        await peer.open_stream()
        assert await peer.propose(b"1") == b"1"
        stream = peer.callee._stream
        stream._check_use()
        assert peer.callee.has_stream
        stream._check_use()
        await until(lambda: peer.streams["closed"])
        assert await peer.propose(b"2") == b"2"

    peer.run(story)
