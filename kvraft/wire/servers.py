"""gRPC servers, for clients and for peers: the options, each with its reason."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Protocol, cast

import grpc.aio
from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor

from kvraft.api.addresses import AddressError, socket_name
from kvraft.tls.credentials import PortCredentials
from kvraft.transport.interfaces import BatchingServer
from kvraft.transport.limits import METADATA_BYTES_MAX, STREAMS_MAX, Limits
from kvraft.transport.listeners import LOCAL
from kvraft.wire.transports import TransportSetting, select


class Server(Protocol):
    """A gRPC server of either transport."""

    def add_generic_rpc_handlers(self, handlers: Sequence[grpc.GenericRpcHandler], /) -> None: ...

    def add_insecure_port(self, address: str, /) -> int: ...

    async def start(self) -> None: ...

    async def stop(self, grace: float | None, /) -> None: ...


_DEFAULTS = Limits(message_bytes_max=0)

ChannelOptions = list[tuple[str, int]]

# gRPC silently ignores unknown option names, so a test looks for each of these in the library.
KEEPALIVE: ChannelOptions = [
    # A half-open connection is found by pings.
    ("grpc.keepalive_time_ms", int(1_000 * _DEFAULTS.keepalive_interval_s)),
    ("grpc.keepalive_timeout_ms", int(1_000 * _DEFAULTS.keepalive_timeout_s)),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
]
SERVER_OPTIONS: ChannelOptions = [
    # The port is shared with nobody: by default two processes may bind the same one and each gets half of
    # the connections.
    ("grpc.so_reuseport", 0),
    # Of one connection. A client has a few streams, and as many calls as callers; gRPC holds more back.
    ("grpc.max_concurrent_streams", STREAMS_MAX),
    # By default a call counts until Python has let go of it, which its client cannot see: of a thousand
    # callers on one connection most were refused (REFUSED_STREAM). `Gate` bounds what there is to do.
    ("grpc.http.overload_protection", 0),
    # Equal, because between the two sizes grpcio refuses calls at random.
    ("grpc.max_metadata_size", METADATA_BYTES_MAX),
    ("grpc.absolute_max_metadata_size", METADATA_BYTES_MAX),
    *KEEPALIVE,
    # Peers and clients ping every 10 s; by default that is taken for abuse where no data flows, and a quiet
    # watch or receiver loses its connection.
    ("grpc.http2.min_ping_interval_without_data_ms", 5_000),
    # Connections on which nothing happens do not stay, as their number is limited.
    ("grpc.server_handshake_timeout_ms", int(1_000 * _DEFAULTS.handshake_timeout_s)),
    ("grpc.max_connection_idle_ms", int(1_000 * _DEFAULTS.idle_timeout_s)),
]

_HANDLER: dict[tuple[bool, bool], Callable[..., grpc.RpcMethodHandler[Any, Any]]] = {
    (False, False): grpc.unary_unary_rpc_method_handler,
    (False, True): grpc.unary_stream_rpc_method_handler,
    (True, False): grpc.stream_unary_rpc_method_handler,
    (True, True): grpc.stream_stream_rpc_method_handler,
}
"""By whether requests and answers are streams."""


def method_handler(method: MethodDescriptor, behavior: Callable[..., Any]) -> grpc.RpcMethodHandler[Any, Any]:
    """Returns the gRPC handler that serves `method` by calling `behavior`."""
    return _HANDLER[method.client_streaming, method.server_streaming](
        behavior,
        request_deserializer=message_factory.GetMessageClass(method.input_type).FromString,
        response_serializer=message_factory.GetMessageClass(method.output_type).SerializeToString,
    )


def server_options(
    *, message_bytes_max: int, connections_max: int, sent_bytes_max: int = 0
) -> ChannelOptions:
    """See `server`."""
    return [
        *SERVER_OPTIONS,
        ("grpc.max_receive_message_length", message_bytes_max),
        ("grpc.max_send_message_length", sent_bytes_max or message_bytes_max),
        ("grpc.max_allowed_incoming_connections", connections_max),
    ]


def server(limits: Limits, transport: TransportSetting = "auto") -> Server:
    """Returns a server, for clients or for peers. A connection beyond the limit is closed at once."""
    if select(transport) == "nghttp2":
        from kvraft.transport.server import Server as InLoopServer

        return InLoopServer(limits)
    return grpc.aio.server(
        options=server_options(
            message_bytes_max=limits.message_bytes_max,
            connections_max=limits.connections_max,
            sent_bytes_max=limits.sent_bytes_max,
        )
    )


def listen_locally(server: Server, path: Path) -> None:
    """Has a server listen at a Unix socket that only its own user can open. Raises AddressError."""
    before = os.umask(0o177)
    try:
        server.add_insecure_port(f"{LOCAL}{socket_name(path)}")
    except (RuntimeError, OSError) as error:
        raise AddressError(f"cannot create the local socket {path}: {error}") from error
    finally:
        os.umask(before)


def listen(server: Server, address: str, whose: str, credentials: PortCredentials | None) -> None:
    """Has a server listen, in plaintext without credentials. `whose` address it is goes into the AddressError
    that is raised if it cannot."""
    try:
        if credentials is None:
            server.add_insecure_port(address)
        elif isinstance(server, BatchingServer):
            server.add_port(address, lambda: credentials.watched.pem)
        else:
            cast(grpc.aio.Server, server).add_secure_port(address, credentials.credentials)
    except (RuntimeError, OSError) as error:
        raise AddressError(
            f"cannot listen on the {whose} address {address}: it is already in use or is not a local address"
        ) from error
