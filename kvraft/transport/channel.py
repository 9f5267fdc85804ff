"""A connection to one server, with the methods of `grpc.aio.Channel` that generated stubs use.

It connects when a call needs it, resolving the name each time, and does not retry calls.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable
from functools import partial, partialmethod
from typing import Any, Self

from kvraft.tls.files import Pem
from kvraft.transport import fields
from kvraft.transport.client_call import ClientCall
from kvraft.transport.connection import Connection
from kvraft.transport.limits import Limits
from kvraft.transport.listeners import split_address
from kvraft.transport.messages import Codec
from kvraft.transport.tls import Tls
from kvraft.transport.windows import Windows

CONNECT_TIMEOUT_S = 3.0
"""For the TCP connection to one address. A new attempt is sooner than the kernel's later retransmissions."""
RETRY_S = 0.1
"""The pause between connection attempts for a caller that waits until the server is ready."""


class _ClientConnection(Connection):
    def __init__(self, limits: Limits, windows: Windows, tls: Tls | None) -> None:
        super().__init__(limits, windows, tls, is_server=False)
        self.settled = asyncio.Event()
        """Set when the handshake has succeeded or failed."""
        self.is_lost = False

    @property
    def is_usable(self) -> bool:
        """Whether it accepts new calls. After a GOAWAY, it only finishes the open ones."""
        return not self.close_reason and not self.session.has_goaway

    def _on_received(self) -> None:
        if self.session.has_settings:
            self.settled.set()

    def _end(self, reason: str) -> None:
        super()._end(reason)
        self.settled.set()

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self.is_lost = True


class Channel:
    """A client of one address, in plaintext without `tls`. Concurrent calls share one connection attempt."""

    def __init__(self, address: str, tls: Pem | None, limits: Limits) -> None:
        self._address = address
        self._tls = tls
        self._limits = limits
        self._windows = Windows(limits)
        self._connections: list[_ClientConnection] = []
        """The last is for new calls. Earlier ones finish theirs after a GOAWAY."""
        self._connecting: asyncio.Task[str] | None = None
        self._is_closed = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Fails all calls and closes the connections."""
        self._is_closed = True
        if self._connecting is not None:
            self._connecting.cancel()
            self._connecting = None
        for connection in self._connections:
            if not connection.is_lost:
                connection.flush()
                connection.abort("the channel was closed")
        self._connections.clear()
        await asyncio.sleep(0)  # lets the loop close the sockets

    async def channel_ready(self) -> None:
        """Waits until a connection is open."""
        await self._connection(wait_for_ready=True)

    def _method(
        self,
        method: str,
        request_serializer: Codec = None,
        response_deserializer: Codec = None,
        *,
        streams_requests: bool,
        _registered_method: bool = False,
    ) -> Callable[..., ClientCall]:
        """Returns the callable that a generated stub uses for one method, with its headers built once."""
        headers = (
            (b":method", b"POST"),
            (b":scheme", b"http" if self._tls is None else b"https"),
            (b":path", method.encode()),
            (b":authority", self._address.encode()),
            (b"te", b"trailers"),
            fields.CONTENT_TYPE,
            fields.ACCEPT_ENCODING,
        )

        def call(
            request: Any,
            *,
            timeout: float | None = None,
            metadata: fields.Metadata = (),
            wait_for_ready: bool = False,
        ) -> ClientCall:
            return ClientCall(
                partial(self._connection, wait_for_ready=wait_for_ready),
                [*headers, *fields.encode_metadata(metadata)],
                request if streams_requests else (request,),
                timeout_s=timeout,
                decode=response_deserializer,
                encode=request_serializer,
            )

        return call

    unary_unary = unary_stream = partialmethod(_method, streams_requests=False)
    stream_unary = stream_stream = partialmethod(_method, streams_requests=True)

    async def _connection(self, *, wait_for_ready: bool) -> Connection:
        """Returns a connection for a new call. Raises ConnectionError."""
        while not self._is_closed:
            if self._connecting is None or self._connecting.done():
                if self._connections and self._connections[-1].is_usable:
                    return self._connections[-1]
                self._connecting = asyncio.create_task(self._connect())
            attempt = self._connecting
            # Awaiting the task directly would let one cancelled caller cancel the attempt for all.
            await asyncio.wait((attempt,))
            if not attempt.cancelled() and (failure := attempt.result()):
                if not wait_for_ready:
                    raise ConnectionError(f"failed to connect to {self._address}: {failure}")
                await asyncio.sleep(RETRY_S)
        raise ConnectionError("the channel was closed")

    async def _connect(self) -> str:
        """Tries each address of the host. Returns the last failure; empty on success."""
        loop = asyncio.get_running_loop()
        host, port = split_address(self._address)
        self._connections = [connection for connection in self._connections if not connection.is_lost]
        try:
            found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        except OSError as error:
            return f"cannot resolve the name: {error.strerror}"
        except UnicodeError:
            return "the host name is not valid"
        failure = "the name has no address"
        for address in dict.fromkeys(str(where[0]) for *_, where in found):
            try:
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    _, connection = await loop.create_connection(partial(self._open, host), address, port)
            except OSError as error:
                failure = os.strerror(error.errno) if error.errno else "timed out"
                continue
            # Before the handshake ends, so that `close` can abort it.
            self._connections.append(connection)
            await connection.settled.wait()
            if connection.is_usable:
                return ""
            failure = connection.close_reason or "the server is stopping"
        return failure

    def _open(self, host: str) -> Any:
        return _ClientConnection(
            self._limits, self._windows, None if self._tls is None else Tls(self._tls, server_name=host)
        )
