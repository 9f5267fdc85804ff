"""Simulated gRPC connections with bandwidth, latency and partitions, for the production links.

A partition drops packets without an error. The streams on a link share its bandwidth, or wait in one queue
if it `is_bloated`. Bytes that were sent cross the link even if their call is cancelled.
There is no keepalive.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict, deque
from collections.abc import Callable
from contextvars import Context
from functools import partial, partialmethod
from types import SimpleNamespace

import grpc
import grpc.aio

from kvraft.internal.v1.cell_peer_pb2 import TunnelResponse
from kvraft.peers.cell_links import CellLinks
from kvraft.peers.cell_service import CellPeerServicer
from kvraft.raft.configuration import Member

_PACKET_BYTES = 16 << 10


def address_of(node) -> str:
    return f"cell{node.cell.cell_id}:{node.node_id}"


class Link:
    """One direction between two cells."""

    def __init__(self) -> None:
        self.bytes_per_s, self.latency_s, self.is_bloated = 1e9, 0.001, False
        self.sent_bytes = 0
        self._free_s = 0.0

    def reserve(self, size_bytes: int, now_s: float) -> float:
        """Returns when these bytes have left."""
        self.sent_bytes += size_bytes
        self._free_s = max(self._free_s, now_s) + size_bytes / self.bytes_per_s
        return self._free_s


class Network:
    """Restarts the nodes of a new world with the production links."""

    def __init__(self, world) -> None:
        self.world, world.network = world, self
        self.links = defaultdict[tuple[int, int], Link](Link)
        self.cut: set[tuple[str, str]] = set()
        """The calling and called addresses whose connections lose all packets."""
        self.servers: dict[str, CellPeerServicer] = {}
        self.calls: dict[_Call, None] = {}
        for cell in world.cells:
            members = {
                node.node_id: Member(node_id=node.node_id, is_voter=True, peer_address=address_of(node))
                for node in cell.nodes
            }
            for node in cell.nodes:
                node.members.records, node.members.member = tuple(members.values()), members.get
                node.restart()

    def attach(self, node) -> None:
        """A tunnel's handler echoes each request, after the node's address."""

        async def echo(_first, frames, write) -> None:
            async for frame in frames:
                await write(TunnelResponse(response=address_of(node).encode() + frame.request))

        cells, check = node.cells, partial(node.cells.links.check, node.cell.cell_id)
        cells.frames.check_commands = lambda commands, _: check(commands)
        cells.links = links = CellLinks(cells, "test", None, "auto")
        links._open = links._tunnels._open_channel = partial(_Channel, self, node)
        cells.on_tunnel = echo
        self.servers[address_of(node)] = CellPeerServicer(
            node, links, "test", cells.frames.check_commands, None
        )

    def separate(self, one, other) -> None:
        """Cuts the connections between two nodes."""
        self.cut |= {(address_of(one), address_of(other)), (address_of(other), address_of(one))}

    def block(self, cell_id: int, node) -> None:
        """Cuts the connections from all nodes of a cell to a node of another, which can still call them."""
        self.cut |= {(address_of(each), address_of(node)) for each in self.world.cells[cell_id].nodes}

    def throttle(self, one: int, other: int, bytes_per_s: float, *, is_bloated: bool = False) -> None:
        """Also sets a round-trip time of 100 ms, and resets the counters."""
        for link in (self.links[one, other], self.links[other, one]):
            link.bytes_per_s, link.latency_s, link.is_bloated = bytes_per_s, 0.05, is_bloated
            link.sent_bytes = 0

    def break_connections(self) -> None:
        for call in list(self.calls):
            call.cancel(grpc.StatusCode.UNAVAILABLE)


class _Channel:
    def __init__(self, network: Network, node, address: str) -> None:
        self.network, self.address, self._ends = network, address, (address_of(node), address)
        cells = node.cell.cell_id, network.servers[address]._node.cell.cell_id
        self.there, self.back = network.links[cells], network.links[cells[::-1]]
        self._is_connected = False

    @property
    def is_cut(self) -> bool:
        return self._ends in self.network.cut

    async def channel_ready(self) -> None:
        while not self._is_connected:
            await asyncio.sleep(0.1)
            self._is_connected = not self.is_cut

    def _method(self, path: str, *, is_stream: bool, **_: object) -> Callable:
        return partial(_Call, self, path.rpartition("/")[2], is_stream)

    unary_unary = unary_stream = partialmethod(_method, is_stream=False)
    stream_stream = partialmethod(_method, is_stream=True)


class _Pipe:
    """One direction of a call."""

    def __init__(self, channel: _Channel, link: Link) -> None:
        self._channel, self._link, self._loop = channel, link, channel.network.world.loop
        self._unsent = deque()
        self.arrived = asyncio.Queue()

    async def write(self, message) -> None:
        data = message.SerializeToString()
        self.send(partial(self.arrived.put_nowait, message.FromString(data)), len(data))

    def send(self, on_arrival: Callable[[], object], size_bytes: int = 0) -> None:
        self._unsent.append((on_arrival, size_bytes + 50))
        if len(self._unsent) == 1:
            self._transmit(0)

    def _transmit(self, offset: int) -> None:
        (on_arrival, size_bytes), link, loop = self._unsent[0], self._link, self._loop
        if self._channel.is_cut:
            loop.call_later(1, self._transmit, offset)
        elif offset < size_bytes:
            step = size_bytes - offset if link.is_bloated else min(size_bytes - offset, _PACKET_BYTES)
            loop.call_at(link.reserve(step, loop.time()), self._transmit, offset + step)
        else:
            loop.call_later(link.latency_s, on_arrival)
            self._unsent.popleft()
            if self._unsent:
                self._transmit(0)

    def __aiter__(self) -> _Pipe:
        return self

    async def __anext__(self):
        return await self.arrived.get()


class _Call:
    def __init__(
        self,
        channel: _Channel,
        method: str,
        is_stream: bool,
        request,
        timeout: float | None = None,
        **_: object,
    ) -> None:
        self._network = network = channel.network
        self._there, self._back = _Pipe(channel, channel.there), _Pipe(channel, channel.back)
        self._metadata, self._has_headers, self._code = (), asyncio.Event(), None
        handler = getattr(network.servers[channel.address], method)
        self._sender = network.world.spawn(self._send(request, is_stream))
        self._server = Context().run(network.world.spawn, self._serve(handler, is_stream))
        network.calls[self] = None
        if timeout is not None:
            network.world.loop.call_later(timeout, self.cancel, grpc.StatusCode.DEADLINE_EXCEEDED)

    async def _send(self, request, is_stream: bool) -> None:
        if not is_stream:
            await self._there.write(request)
            return
        async for each in request:
            await self._there.write(each)

    async def _serve(self, handler: Callable, is_stream: bool) -> None:
        async def send_headers(metadata: tuple) -> None:
            self._metadata = metadata
            self._back.send(self._has_headers.set)

        context = SimpleNamespace(write=self._back.write, send_initial_metadata=send_headers)
        if is_stream:
            await handler(self._there, context)
        else:
            await context.write(await handler(await anext(self._there), context))
        self._back.send(partial(self.cancel, grpc.StatusCode.OK))

    def cancel(self, code: grpc.StatusCode = grpc.StatusCode.CANCELLED) -> None:
        if self._code is None:
            self._code = code
            del self._network.calls[self]
            self._sender.cancel()
            self._there.send(self._server.cancel)
            self._has_headers.set()
            self._back.arrived.put_nowait(None)

    async def initial_metadata(self) -> tuple:
        await self._has_headers.wait()
        return self._metadata

    async def read(self):
        arrived = self._back.arrived
        try:
            message = None if self._code and arrived.empty() else await arrived.get()
        except asyncio.CancelledError:
            self.cancel()
            raise
        if self._code not in (None, grpc.StatusCode.OK):
            raise grpc.aio.AioRpcError(self._code, grpc.aio.Metadata(), grpc.aio.Metadata())
        return message

    def __await__(self):
        return self.read().__await__()

    async def __aiter__(self):
        while (message := await self.read()) is not None:
            yield message
