"""A gRPC server in the running event loop, with the methods of `grpc.aio.Server` that a node uses."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import Any, cast

import grpc
import structlog

from kvraft.process.tasks import until_set
from kvraft.transport import listeners
from kvraft.transport.interfaces import BatchingServer, PemSource, UnaryHandler
from kvraft.transport.limits import Limits
from kvraft.transport.nghttp2 import Stream
from kvraft.transport.request_head import RequestHead, RequestHeads
from kvraft.transport.server_connection import ServerConnection
from kvraft.transport.tls import Tls
from kvraft.transport.windows import Windows

ENDED_CALLS_PER_TURN = 64
"""For all connections together, because those of a gateway break together. Ending thousands of calls in one
turn of the event loop can take longer than the election timeout."""
PING_ACK_DELAY_S = 0.1
"""The longest wait of a ping's acknowledgement for other output."""
_CERTIFICATE_EXPIRED = "TLS failed: certificate has expired"
"""OpenSSL reports it only for a certificate that a trusted CA has signed."""

_log = structlog.get_logger(__name__)


class Server(BatchingServer):
    """Serves the handlers that generated code adds to it.

    Invariant: `held_bytes` is the sum of its connections' `held_bytes`.
    """

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        self.windows = Windows(limits)
        self._handlers: list[grpc.GenericRpcHandler] = []
        self._unary_handlers: dict[str, UnaryHandler] = {}
        self.heads = RequestHeads(self._unary_handlers)
        self._bound: list[tuple[socket.socket, PemSource | None]] = []
        self._socket_files: list[str] = []
        self._listeners: list[asyncio.Server] = []
        self._connections: set[ServerConnection] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._lost: list[Stream] = []
        """The streams of closed connections whose calls have not been notified yet."""
        self._unflushed: set[ServerConnection] = set()
        self._has_no_connections = asyncio.Event()
        self._has_no_connections.set()
        self._is_stopping = False
        self.held_bytes = 0
        """The buffers of all connections."""

    def add_generic_rpc_handlers(self, handlers: Iterable[grpc.GenericRpcHandler]) -> None:
        self._handlers.extend(handlers)

    def add_registered_method_handlers(self, _service: str, _handlers: object) -> None:
        """Does nothing: generated code adds the same methods as a generic handler."""

    def add_unary_handlers(self, handlers: Mapping[str, UnaryHandler]) -> None:
        self._unary_handlers.update(handlers)
        # Cached heads include their handler.
        self.heads.clear()

    def add_insecure_port(self, address: str) -> int:
        """Binds `host:port` or `unix:path` without TLS, and returns the port. Raises OSError."""
        return self.add_port(address, None)

    def add_port(self, address: str, tls: PemSource | None) -> int:
        bound = listeners.bind(address)
        self._bound += [(listener, tls) for listener in bound]
        if address.startswith(listeners.LOCAL):
            self._socket_files.append(address.removeprefix(listeners.LOCAL))
            return 0
        return int(bound[0].getsockname()[1])

    async def start(self) -> None:
        loop = asyncio.get_running_loop()
        while self._bound:
            listener, tls = self._bound.pop()
            create = loop.create_unix_server if listener.family == socket.AF_UNIX else loop.create_server
            accept = partial(self._accept, tls)
            self._listeners.append(await create(accept, sock=listener, backlog=listeners.BACKLOG))

    async def stop(self, grace: float | None) -> None:
        """Stops accepting, lets open calls finish for `grace` seconds, then cancels the rest."""
        self._is_stopping = True
        for listener in self._listeners:
            listener.close()
        for unstarted, _ in self._bound:
            unstarted.close()
        self._listeners.clear()
        self._bound.clear()
        while self._socket_files:
            listeners.remove_socket_file(self._socket_files.pop())
        if grace:
            for connection in list(self._connections):
                connection.shut_down()
            await until_set(self._has_no_connections, grace)
        for connection in list(self._connections):
            connection.flush()
            connection.abort("the server is stopping")
        await self._has_no_connections.wait()
        # Cancelled handlers must finish their cleanup before the caller closes the resources that they use.
        if self._tasks:
            await asyncio.wait(self._tasks)

    def _accept(self, tls: PemSource | None) -> asyncio.Protocol:
        """Returns the protocol for a new socket. A refused one costs no TLS or HTTP/2 state."""
        if self._is_stopping or len(self._connections) >= self.limits.connections_max:
            return _Refused()
        return cast(asyncio.Protocol, ServerConnection(self, None if tls is None else Tls(tls())))

    # --- for connections ----------------------------------------------------------------------

    def handler_of(self, head: RequestHead) -> Any:
        """Returns the `grpc.RpcMethodHandler` of a call, or None."""
        for handlers in self._handlers:
            if (handler := handlers.service(head)) is not None:
                return handler
        return None

    def admit(self, connection: ServerConnection) -> bool:
        """Checks the limit again, as several connections may be accepted before the first is opened."""
        if self._is_stopping or len(self._connections) >= self.limits.connections_max:
            return False
        self._connections.add(connection)
        self._has_no_connections.clear()
        return True

    def forget(self, connection: ServerConnection) -> None:
        """Releases a closed connection's share of the limits, and reports an expired client certificate."""
        if self.on_expired_certificate and connection.close_reason == _CERTIFICATE_EXPIRED:
            self.on_expired_certificate(connection.peer)
        self._connections.discard(connection)
        self.held_bytes -= connection.held_bytes
        connection.held_bytes = 0
        if not self._connections:
            self._has_no_connections.set()

    def track(self, task: asyncio.Task[None]) -> None:
        """Keeps a handler's task until it ends, so that `stop` can wait for it."""
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        # No limit counts the lost calls, so a client that reconnects must not add them faster than they end.
        if self._lost and (owner := self._lost.pop().owner) is not None:
            owner.on_change()

    def end_calls(self, streams: Sequence[Stream]) -> None:
        """Ends the calls of a closed connection, in the next turns of the event loop."""
        if streams and not self._lost:
            asyncio.get_running_loop().call_soon(self._end_some_calls)
        self._lost += streams

    def _end_some_calls(self) -> None:
        """Notifies one turn's share of the lost calls (`ENDED_CALLS_PER_TURN`)."""
        streams, self._lost = self._lost[:ENDED_CALLS_PER_TURN], self._lost[ENDED_CALLS_PER_TURN:]
        if self._lost:
            asyncio.get_running_loop().call_soon(self._end_some_calls)
        for stream in streams:
            if stream.owner is not None:
                stream.owner.on_change()

    def flush_later(self, connection: ServerConnection) -> None:
        """Flushes a connection within `PING_ACK_DELAY_S`. One timer serves all."""
        if not self._unflushed:
            connection.loop.call_later(PING_ACK_DELAY_S, self._flush_delayed)
        self._unflushed.add(connection)

    def _flush_delayed(self) -> None:
        connections, self._unflushed = self._unflushed, set()
        for connection in connections:
            connection.flush()

    def account(self, change_bytes: int) -> None:
        """Closes the connections with the largest buffers while the total is over the limit."""
        self.held_bytes += change_bytes
        while self.held_bytes > self.limits.held_bytes_max:
            largest = max(self._connections, key=attrgetter("held_bytes"))
            _log.warning(
                "closing the connection with the largest buffers",
                client=largest.peer,
                bytes=largest.held_bytes,
            )
            # Deducted now, because `forget` runs only in a later turn of the event loop.
            self.held_bytes -= largest.held_bytes
            largest.held_bytes = 0
            largest.abort("the server's buffers are full")


class _Refused(asyncio.Protocol):
    """A connection beyond the limit."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()
