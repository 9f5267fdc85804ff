"""The connections of callers, from `accept` to `close`.

A connection is relayed to the HTTP server, which listens on a private socket. When that server reports a
WebSocket handshake, the connection leaves it for `websocket`. A relay identifies itself by a random source
address in a PROXY protocol header, so no other process can have a request served on the private socket.
"""

from __future__ import annotations

import asyncio
import secrets
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from typing import Any, cast

from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from kvraft.proxy.h2corn_workarounds.tls import TlsSession
from kvraft.proxy.h2corn_workarounds.websocket import WebSocket

FIRST_BYTE_S = 30.0
"""From `accept` to the first byte of a request. It includes the TLS handshake on a slow link."""
LINGER_S = 5.0
"""The timeout for a caller to close its side. Closing ours with unread input could truncate a response."""
WEBSOCKET_USER_TIMEOUT_MS = 30_000
"""Replaces the longer TCP_USER_TIMEOUT of the port: the client of a WebSocket does not pause."""
HEAD_BYTES_MAX = 64 << 10
_SPARE_MIN = 32
_RELAY_FILES = 3
"""The caller's socket, and both ends of the private one. A WebSocket needs only the first."""
_POLL_S = 0.02
_SETTINGS = b"\4\0\0\0\0\0"
"""The type, flags and stream ID of the first frame of an HTTP/2 server."""
_ENABLE_CONNECT_PROTOCOL = b"\0\x08"
_NEEDS_HTTP1 = PlainTextResponse("a WebSocket needs HTTP/1.1\n", 501)
_BYTES_PER_TURN = 128 << 10
"""After a larger read, other connections come first. It may have consisted of tiny HTTP/2 frames."""


class Connections:
    """Creates the connections of a port, and is the application of the HTTP server.

    Those over the limit are accepted too, and their requests go to `refuse`, so that no caller hangs.
    Their number is bounded by closing the oldest. The limit also depends on `files_max`, the file
    descriptors for callers, because the HTTP server stops if it runs out of them.
    """

    def __init__(
        self, app: ASGIApp, refuse: ASGIApp, server_address: str | bytes, connections_max: int, files_max: int
    ) -> None:
        self._app = app
        self._refuse = refuse
        self.server_address = server_address
        self.tls: ssl.SSLContext | None = None
        """For new connections."""
        self.relayed: dict[str, Connection] = {}
        """By the source address that the HTTP server reports."""
        self._connections_max = connections_max
        self._excess_max = max(_SPARE_MIN, min(connections_max, files_max // _RELAY_FILES) // 8)
        self._admitted_files_max = max(files_max - _RELAY_FILES * self._excess_max, _RELAY_FILES * _SPARE_MIN)
        self._admitted: set[Connection] = set()
        self._websockets: set[Connection] = set()
        """A subset of the admitted."""
        self._excess: dict[Connection, None] = {}
        """The oldest first."""
        self._tasks: set[asyncio.Task[None]] = set()

    def add(self, connection: Connection) -> None:
        if not self._admit(connection):
            if len(self._excess) >= self._excess_max:
                oldest = next(iter(self._excess))
                del self._excess[oldest]
                oldest.abort()
            self._excess[connection] = None

    def remove(self, connection: Connection) -> None:
        self._admitted.discard(connection)
        self._websockets.discard(connection)
        self._excess.pop(connection, None)

    def _admit(self, connection: Connection) -> bool:
        count, websockets = len(self._admitted) + 1, len(self._websockets)
        files = _RELAY_FILES * (count - websockets) + websockets
        if count > self._connections_max or files > self._admitted_files_max:
            return False
        self._excess.pop(connection, None)
        self._admitted.add(connection)
        return True

    def keep(self, task: asyncio.Task[None]) -> None:
        """Holds a task until it ends."""
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        connection = self.relayed.get((scope.get("client") or ("",))[0])
        if connection is not None:
            if connection.scheme:
                scope["scheme"] = connection.scheme[scope["type"] == "websocket"]
            app = self._app if connection in self._admitted or self._admit(connection) else self._refuse
            if scope["type"] == "http":
                await app(scope, receive, send)
                return
            if scope["http_version"] != "1.1":
                await _NEEDS_HTTP1(scope, receive, send)
                return
            if app is self._app:
                self._websockets.add(connection)
            connection.upgrade(app, scope)
        with suppress(OSError):  # it has left the HTTP server, or has ended
            if scope["type"] == "websocket":
                await send({"type": "websocket.close"})
            else:
                await send({"type": "http.response.start", "status": 403})
                await send({"type": "http.response.body"})

    def close_unused(self) -> None:
        """Closes the connections that have not begun a request."""
        for connection in (*self._admitted, *self._excess):
            if connection.is_unused:
                connection.abort()

    async def close(self, grace_s: float) -> None:
        """Closes all connections after the HTTP server has stopped, and waits for their last bytes."""
        with suppress(TimeoutError):
            async with asyncio.timeout(grace_s):
                while self._admitted or self._excess or self._tasks:
                    for connection in (*self._admitted, *self._excess):
                        connection.stop()
                    await asyncio.sleep(_POLL_S)
        for connection in (*self._admitted, *self._excess):
            connection.abort()


class Connection(asyncio.Protocol):
    """One caller. Implements `websocket.Link`."""

    __slots__ = (
        "_all",
        "_is_closed",
        "_peer",
        "_timer",
        "_tls",
        "_transport",
        "is_congested",
        "scheme",
    )

    _transport: asyncio.Transport
    _timer: asyncio.TimerHandle

    def __init__(self, connections: Connections) -> None:
        self._all = connections
        self._tls = None if connections.tls is None else TlsSession(connections.tls)
        self._peer: _Relay | WebSocket | None = None
        self._is_closed = self.is_congested = False
        self.scheme: tuple[str, str] | None = None
        """For requests and for WebSockets. None: as in `X-Forwarded-Proto`, from a proxy on this machine."""

    @property
    def is_unused(self) -> bool:
        return self._peer is None and not self._is_closed

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._timer = asyncio.get_running_loop().call_later(FIRST_BYTE_S, self.abort)
        if self._tls is not None:
            self.scheme = "https", "wss"
        elif not _is_loopback(transport.get_extra_info("peername")):
            self.scheme = "http", "ws"
        self._all.add(self)

    def data_received(self, data: bytes) -> None:
        if self._is_closed:
            return
        if (tls := self._tls) is not None:
            data = tls.decrypt(data)
            if tls.outgoing.pending:
                self._transport.write(tls.outgoing.read())
        if data:
            if self._peer is None:
                self._timer.cancel()
                self._peer = _Relay(self, self._all)
            self._peer.feed(data)
        if tls is not None and tls.has_ended and not self.eof_received():
            self.close()

    def eof_received(self) -> bool:
        """Returns whether a response may still follow."""
        return self._peer is not None and self._peer.feed_eof()

    def connection_lost(self, _: Exception | None, /) -> None:
        self._timer.cancel()
        self._all.remove(self)
        self._is_closed, peer, self._peer = True, self._peer, None
        if peer is not None:
            peer.drop()

    def pause_writing(self) -> None:
        self.is_congested = True
        if self._peer is not None:
            self._peer.on_congestion()

    def resume_writing(self) -> None:
        self.is_congested = False
        if self._peer is not None:
            self._peer.on_congestion()

    def write(self, data: bytes) -> None:
        if not (self._is_closed or self._transport.is_closing()):
            try:
                self._transport.write(data if self._tls is None else self._tls.encrypt(data))
            except ssl.SSLError:
                self.abort()

    def set_reading(self, is_wanted: bool) -> None:
        if not self._is_closed:
            _set_reading(self._transport, is_wanted)

    def close(self) -> None:
        """Ends the connection after what was written."""
        if self._is_closed or self._transport.is_closing():
            return
        self.set_reading(True)
        self._is_closed, peer, self._peer = True, self._peer, None
        if peer is not None:
            peer.drop()
        if self._tls is not None:
            self._transport.write(self._tls.close())
        self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(LINGER_S, self._transport.close)
        if isinstance(peer, _Relay) and peer.has_eof:
            self._transport.close()
        elif not self._transport.is_closing():
            with suppress(OSError):
                self._transport.write_eof()

    def abort(self) -> None:
        self._transport.abort()

    def stop(self) -> None:
        """Closes without lingering, unless the rest of a response is still being relayed."""
        if isinstance(self._peer, WebSocket):
            self._peer.go_away()
        if self._peer is None:
            self._transport.close()

    def upgrade(self, app: ASGIApp, scope: Scope) -> None:
        """Leaves the HTTP server, which has validated a WebSocket handshake."""
        relay = self._peer
        assert isinstance(relay, _Relay)
        relay.drop()
        if relay.has_eof or len(relay.unanswered) > 2 * HEAD_BYTES_MAX:
            self.abort()
            return
        if (option := getattr(socket, "TCP_USER_TIMEOUT", None)) is not None:
            with suppress(OSError):  # it has ended
                tcp = self._transport.get_extra_info("socket")
                if tcp is not None:
                    tcp.setsockopt(socket.IPPROTO_TCP, option, WEBSOCKET_USER_TIMEOUT_MS)
        key = next(value for name, value in scope["headers"] if name == b"sec-websocket-key")
        self._peer = websocket = WebSocket(self, key)
        self.set_reading(True)
        if early := relay.unanswered.partition(key)[2].partition(b"\r\n\r\n")[2]:
            websocket.feed(bytes(early))
        self._all.keep(asyncio.create_task(websocket.run(app, scope)))


class _Relay(asyncio.Protocol):
    """A caller's connection to the HTTP server."""

    __slots__ = (
        "_all",
        "_caller",
        "_early",
        "_has_output",
        "_is_congested",
        "_source",
        "_transport",
        "has_eof",
        "unanswered",
    )

    def __init__(self, caller: Connection, connections: Connections) -> None:
        self._caller: Connection | None = caller
        self._all = connections
        self._transport: asyncio.Transport | None = None
        self._source = str(IPv6Address(0xFD << 120 | secrets.randbits(120)))
        self._early = f"PROXY TCP6 {self._source} ::1 1 1\r\n".encode()
        self.has_eof = self._has_output = self._is_congested = False
        self.unanswered = bytearray()
        """A GET request without a response yet, and what followed it, which may be WebSocket frames."""
        connections.relayed[self._source] = caller
        caller.set_reading(False)
        connections.keep(asyncio.create_task(self._connect(caller.abort)))

    async def _connect(self, on_failure: Callable[[], None]) -> None:
        try:
            with socket.socket(socket.AF_UNIX) as unconnected:
                unconnected.setblocking(False)
                while self._caller is not None:
                    try:
                        unconnected.connect(self._all.server_address)
                    except BlockingIOError:  # its backlog is full
                        await asyncio.sleep(_POLL_S)
                    else:
                        connected = socket.socket(fileno=unconnected.detach())
                        await asyncio.get_running_loop().create_unix_connection(lambda: self, sock=connected)
                        return
        except OSError:
            on_failure()

    # --- from the caller ---

    def feed(self, data: bytes) -> None:
        if len(data) > _BYTES_PER_TURN and self._caller is not None:
            self._caller.set_reading(False)
            asyncio.get_running_loop().call_soon(self._resume_reading)
        if (self.unanswered or data.startswith(b"G")) and len(self.unanswered) <= 2 * HEAD_BYTES_MAX:
            self.unanswered += data
        if self._transport is None:
            self._early += data
        elif not (self.has_eof or self._transport.is_closing()):
            self._transport.write(data)

    def feed_eof(self) -> bool:
        self.has_eof = True
        if self._transport is not None and not self._transport.is_closing():
            with suppress(OSError):
                self._transport.write_eof()
        return True

    def on_congestion(self) -> None:
        if self._transport is not None and self._caller is not None:
            _set_reading(self._transport, not self._caller.is_congested)

    def drop(self) -> None:
        self._caller = None
        self._all.relayed.pop(self._source, None)
        if self._transport is not None:
            self._transport.abort()

    # --- from the HTTP server ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        if self._caller is None:
            self._transport.abort()
            return
        self._caller.set_reading(True)
        self._transport.write(self._early)
        self._early = b""
        if self.has_eof:
            self.feed_eof()

    def data_received(self, data: bytes) -> None:
        if self._caller is not None:
            self.unanswered.clear()
            self._caller.write(data if self._has_output else _without_websockets(data))
            self._has_output = True

    def pause_writing(self) -> None:
        self._is_congested = True
        if self._caller is not None:
            self._caller.set_reading(False)

    def resume_writing(self) -> None:
        self._is_congested = False
        self._resume_reading()

    def _resume_reading(self) -> None:
        if self._caller is not None and self._transport is not None and not self._is_congested:
            self._caller.set_reading(True)

    def connection_lost(self, exc: Exception | None) -> None:
        transport, self._transport = self._transport, None
        if self._caller is None or transport is None:
            return
        if exc is not None:  # a write failed, because the server has responded early and closed
            with suppress(OSError), transport.get_extra_info("socket").dup() as rest:
                while data := rest.recv(HEAD_BYTES_MAX, socket.MSG_DONTWAIT):
                    self._caller.write(data)
        self._caller.close()


def _without_websockets(output: bytes) -> bytes:
    """Withdraws the offer of WebSockets over HTTP/2 (RFC 8441) from the first output of h2corn, which has no
    option for that. A browser then uses HTTP/1.1."""
    if output[3:9] == _SETTINGS:
        for start in range(9, 9 + int.from_bytes(output[:3]), 6):
            if output[start : start + 2] == _ENABLE_CONNECT_PROTOCOL:
                return output[: start + 2] + bytes(4) + output[start + 6 :]
    return output


def _set_reading(transport: asyncio.Transport, is_wanted: bool) -> None:
    if not transport.is_closing():
        (transport.resume_reading if is_wanted else transport.pause_reading)()


def _is_loopback(peer: Any) -> bool:
    return bool(peer) and ip_address(peer[0].removeprefix("::ffff:")).is_loopback
