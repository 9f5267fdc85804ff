"""The calling end of tunnels to other cells.

Tunnels may stay open for hours, so they use connections of their own and cannot exhaust the streams that
proposals need. Their small window bounds what a client that does not read costs this node.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from typing import Any

import grpc.aio

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import TunnelRequest, TunnelResponse
from kvraft.internal.v1.cell_peer_pb2_grpc import CellPeerServiceStub
from kvraft.peers.channels import MESSAGE_BYTES_MAX
from kvraft.transport.limits import STREAMS_MAX, Limits

LIMITS = Limits(message_bytes_max=MESSAGE_BYTES_MAX, window_bytes=256 << 10)
TUNNELS_MAX = STREAMS_MAX - 24
"""On one connection. The margin is for cancelled calls that the server has not closed yet."""


@dataclass(eq=False, slots=True)
class _Connection:
    channel: grpc.aio.Channel
    stub: Any
    tunnels: int = 0
    is_retired: bool = False


@dataclass(slots=True)
class NodeTunnels:
    """The tunnels to one node."""

    open: dict[PeerTunnel, None] = field(default_factory=dict)
    frames: int = 0
    """The number that they have received."""

    def interrupt(self, *, only_relayed: bool = False) -> None:
        """Makes their reads fail, as if the connection had broken."""
        for tunnel in list(self.open):
            if tunnel.is_relayed or not only_relayed:
                tunnel.interrupt()


class TunnelPool:
    """Opens another connection to a node when the others are full."""

    def __init__(self, open_channel: Callable[[str], grpc.aio.Channel]) -> None:
        self._open_channel = open_channel
        self._connections: dict[str, list[_Connection]] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self._nodes = defaultdict[str, NodeTunnels](NodeTunnels)

    def of(self, address: str) -> NodeTunnels:
        return self._nodes[address]

    def stub(self, address: str) -> Any:
        """Returns a stub for a probe."""
        return self._connection(address).stub

    def _connection(self, address: str) -> _Connection:
        known = self._connections.setdefault(address, [])
        connection = next(
            (each for each in known if each.tunnels < TUNNELS_MAX and not each.is_retired), None
        )
        if connection is None:
            channel = self._open_channel(address)
            known.append(connection := _Connection(channel, CellPeerServiceStub(channel)))
        return connection

    def open(self, cell_id: int, address: str, first: TunnelRequest) -> PeerTunnel:
        """Starts a call, which must be closed."""
        connection, known = self._connection(address), self._connections[address]
        connection.tunnels += 1

        def release() -> None:
            connection.tunnels -= 1
            self._close_if_unused(known, connection)

        return PeerTunnel(cell_id, connection.stub, first, release, self.of(address))

    def retire(self) -> None:
        """Makes later tunnels use new connections. The present ones close with their last tunnel."""
        for known in self._connections.values():
            for connection in list(known):
                connection.is_retired = True
                self._close_if_unused(known, connection)

    def _close_if_unused(self, known: list[_Connection], connection: _Connection) -> None:
        if connection.is_retired and not connection.tunnels:
            known.remove(connection)
            task = asyncio.create_task(connection.channel.close())
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)

    async def close(self) -> None:
        """Closes all connections."""
        channels = [each.channel for known in self._connections.values() for each in known]
        await asyncio.gather(*self._closing, *(channel.close() for channel in channels))


class PeerTunnel:
    """Implements `kvraft.node.cells.tunnel.Tunnel`."""

    def __init__(
        self, cell_id: int, stub: Any, first: TunnelRequest, release: Callable[[], None], node: NodeTunnels
    ) -> None:
        self.is_relayed = False
        """Whether it is a stream through a follower."""
        self._is_interrupted = False
        self._node = node
        node.open[self] = None
        self._cell_id = cell_id
        self._release = release
        self._frames = asyncio.Queue[TunnelRequest | None]()
        self.put(first)
        self._call = stub.Tunnel(self, wait_for_ready=True)

    def __aiter__(self) -> AsyncIterator[TunnelRequest]:
        return self

    async def __anext__(self) -> TunnelRequest:
        frame = await self._frames.get()
        self._frames.task_done()
        if frame is None:
            raise StopAsyncIteration
        return frame

    def put(self, frame: TunnelRequest) -> None:
        self._frames.put_nowait(frame)

    async def flush(self) -> None:
        await self._frames.join()

    async def read(self) -> TunnelResponse:
        try:
            frame = await self._call.read()
        except grpc.aio.AioRpcError as error:
            what = f"the call to cell {self._cell_id} failed with {error.code().name}"
            raise RequestError.of(Reason.NO_LEADER, what) from None
        except asyncio.CancelledError:
            # grpcio also raises this for a call that was cancelled by another task.
            task = asyncio.current_task()
            if not self._is_interrupted or task is None or task.cancelling():
                raise
            frame = None
        if not isinstance(frame, TunnelResponse):
            raise RequestError.of(Reason.NO_LEADER, f"the call to cell {self._cell_id} ended early")
        self._node.frames += 1
        return frame

    def interrupt(self) -> None:
        self._is_interrupted = True
        self._node.open.pop(self, None)
        self._call.cancel()

    def close(self) -> None:
        self._node.open.pop(self, None)
        self._call.cancel()
        self._frames.put_nowait(None)
        self._release()
