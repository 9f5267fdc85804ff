"""Connections to the nodes, shared by all callers. Credentials belong to a call, never to a connection.

A node serves 1,024 concurrent calls per connection, and gRPC queues further ones without an error. The pool
therefore counts the calls on each connection and opens another when all are full.
"""

from __future__ import annotations

import random
import secrets
from collections.abc import Callable
from functools import partial
from typing import Any, cast

import grpc
import grpc.aio

from kvraft.api.authorization import ANONYMOUS, CLIENT_HEADER
from kvraft.client.wire.endpoint import Endpoint, parse_endpoints
from kvraft.client.wire.failover import Failover, _InUse
from kvraft.client.wire.links import Links
from kvraft.client.wire.token import BearerToken, Headers
from kvraft.tls.files import TlsFiles

CALLS_PER_CONNECTION = 500
TOKEN_CHARACTERS_MAX = 15_000
"""Keeps a call's metadata well below the nodes' limit."""
FIXED_WINDOW = (("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 256 << 10))
"""By default, fast transfers grow the window to tens of MiB, which every stalled stream then fills."""
WIDE_WINDOW = (("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 4 << 20))
WIDE_CALLS_MAX = 8
"""A few HTTP downloads per node get a window that suits a distant node. More would cost too much memory.
gRPC opens a window in halves, so a node takes a slow reader for a stalled one. A relayed call could not
resume after that, and keeps the small window."""
PING_TIMEOUT = (("grpc.http2.ping_timeout_ms", 5_000),)
"""gRPC otherwise waits a minute for a hung proxy, whatever the keepalive timeout. Media connections and the
client library keep that minute: on a slow link, a ping waits behind a large transfer."""
_RNG = random.Random()

Options = tuple[tuple[str, int], ...]


def new_client_id() -> str:
    """Returns an unguessable value for `CLIENT_HEADER`."""
    return secrets.token_urlsafe(16)


def headers_for(token: str, client_id: str = "") -> Headers:
    """Returns the metadata that authenticates a call. Raises ValueError for a malformed token."""
    if not token:
        return BearerToken(ANONYMOUS).headers
    if len(token) > TOKEN_CHARACTERS_MAX:
        raise ValueError(f"the token is longer than {TOKEN_CHARACTERS_MAX:,} characters")
    return (*BearerToken(token).headers, (CLIENT_HEADER, client_id or new_client_id()))


class _Connection(Endpoint):
    """One connection to a node, and the number of calls in flight on it."""

    __slots__ = ("calls",)

    def __init__(self, address: str, links: Links) -> None:
        super().__init__(address, links)
        self.calls = 0

    @property
    def channel(self) -> grpc.aio.Channel:
        """The current channel. Certificate renewal replaces it."""
        return self._connected()

    def track(self, channel: grpc.aio.Channel, stream: grpc.aio.Call) -> None:
        """Counts a stream, and keeps its channel alive, until it ends."""
        self.calls += 1
        self._streams.add(stream)
        stream.add_done_callback(partial(self._release, channel))

    def _release(self, _channel: grpc.aio.Channel, _stream: object) -> None:
        self.calls -= 1


class NodeChannel:
    """The part of `grpc.aio.Channel` that `Endpoint` uses, over all connections to one node."""

    def __init__(self, address: str, links: Links, wide: Links | None) -> None:
        self._address = address
        self._links = links
        self._wide = None if wide is None else _Connection(address, wide)
        self.connections = [] if self._wide is None else [self._wide]

    def _available(self) -> _Connection:
        for connection in self.connections:
            if connection.calls < CALLS_PER_CONNECTION and connection is not self._wide:
                return connection
        self.connections.append(_Connection(self._address, self._links))
        return self.connections[-1]

    def unary_unary(self, *method: Any) -> Callable[..., Any]:
        """Returns a function that makes a unary call."""
        return partial(self._unary, method)

    def unary_stream(self, *method: Any) -> Callable[..., Any]:
        """Returns a function that opens a server stream."""
        return partial(self._stream, "unary_stream", method)

    def stream_stream(self, *method: Any) -> Callable[..., Any]:
        """Returns a function that opens a bidirectional stream."""
        return partial(self._stream, "stream_stream", method)

    async def _unary(self, method: tuple[Any, ...], request: Any, **options: Any) -> Any:
        # A done callback would create a reference cycle, and the gateway rarely collects garbage.
        connection = self._available()
        channel = connection.channel
        connection.calls += 1
        try:
            return await channel.unary_unary(*method)(request, **options)
        finally:
            connection.calls -= 1

    def _stream(self, kind: str, method: tuple[Any, ...], *request: Any, **options: Any) -> Any:
        connection = self._wide
        if connection is None or kind != "unary_stream" or connection.calls >= WIDE_CALLS_MAX:
            connection = self._available()
        channel = connection.channel
        stream = getattr(channel, kind)(*method)(*request, **options)
        connection.track(channel, stream)
        return stream

    def get_state(self, *, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        """Returns the state of the first connection with room for a call."""
        return self._available().channel.get_state(try_to_connect)

    async def wait_for_state_change(self, state: grpc.ChannelConnectivity) -> None:
        """Waits until that connection has left `state`."""
        await self._available().channel.wait_for_state_change(state)

    async def close(self) -> None:
        """Does nothing: the connections outlive each caller."""


class _SeparateLinks(Links):
    """Gives each channel its own TCP connection; by default gRPC shares one among equal channels."""

    __slots__ = ()

    def __init__(self, tls: TlsFiles | None, options: Options) -> None:
        super().__init__(tls)
        self._options = (*self._options, *options, ("grpc.use_local_subchannel_pool", 1))


class Pool:
    """Connections to all nodes."""

    def __init__(
        self, endpoints: str, tls: TlsFiles | None, timeout_s: float, *, is_media: bool = False
    ) -> None:
        """Raises ValueError, TlsError."""
        self.addresses = parse_endpoints(endpoints, encrypted=tls is not None)
        self.timeout_s = timeout_s
        self._links = _SeparateLinks(tls, FIXED_WINDOW if is_media else PING_TIMEOUT)
        self._wide = _SeparateLinks(tls, WIDE_WINDOW) if is_media else None
        self._channels: dict[str, NodeChannel] = {}

    def channel(self, address: str) -> NodeChannel:
        """Returns the shared channel to a node."""
        if address not in self._channels:
            self._channels[address] = NodeChannel(address, self._links, self._wide)
        return self._channels[address]

    def new_channel(self, address: str) -> grpc.aio.Channel:
        """Returns a channel outside the pool, which must be closed."""
        return self._links.channel(address)

    def endpoint(self, address: str, headers: Headers, *, is_relay: bool = False) -> Endpoint:
        """Returns an endpoint whose calls carry `headers`. It need not be closed."""
        return Endpoint(address, _PooledLinks(self, headers), is_relay=is_relay)

    async def close(self) -> None:
        """Closes all connections and cancels their calls."""
        for links in filter(None, (self._links, self._wide)):
            links.binding.close()
        for channel in list(self._channels.values()):
            for connection in channel.connections:
                await connection.close()


class _PooledLinks(Links):
    __slots__ = ("_headers", "_pool")

    def __init__(self, pool: Pool, headers: Headers) -> None:
        super().__init__(None)
        self._pool = pool
        self._headers = headers

    @property
    def headers(self) -> Headers:
        return self._headers

    def channel(self, address: str) -> grpc.aio.Channel:
        return cast(grpc.aio.Channel, self._pool.channel(address))

    @property
    def owner(self) -> object:
        return self._pool

    def unshared(self) -> Links:
        return _UnpooledLinks(self._pool, self._headers)


class _UnpooledLinks(_PooledLinks):
    __slots__ = ()

    def channel(self, address: str) -> grpc.aio.Channel:
        return self._pool.new_channel(address)


class PooledFailover(Failover):
    """The client library's failover for one caller, over pooled connections."""

    __slots__ = ()

    def __init__(self, pool: Pool, headers: Headers, follows: Failover | None = None) -> None:
        """`follows`: shares its current node, so that only one caller has to discover a failure."""
        # Every call of an end user makes one, so it skips the expensive constructor of the base class.
        self.links = links = _PooledLinks(pool, headers)
        self.binding, self.rng, self.timeout_s = links.binding, _RNG, pool.timeout_s
        self.near = self.router = None
        self._endpoints = tuple([Endpoint(address, links) for address in pool.addresses])
        self._in_use = _InUse() if follows is None else follows._in_use

    def start_at(self, index: int) -> None:
        """Makes the endpoint at `index` the current one."""
        self.use(self._endpoints[index])
