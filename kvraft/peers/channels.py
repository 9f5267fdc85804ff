"""Connections to peers: the options, each with its reason, and the limits of the peer port."""

from __future__ import annotations

from typing import cast

import grpc.aio

from kvraft.api.addresses import grpc_target
from kvraft.tls.credentials import CallerCredentials
from kvraft.transport.limits import Limits
from kvraft.wire.servers import KEEPALIVE, ChannelOptions
from kvraft.wire.transports import TransportSetting, select

MESSAGE_BYTES_MAX = 16 << 20
"""The limit on a message between nodes: an AppendEntries with one entry of the maximum size, and a margin."""
CONNECTIONS_MAX = 128
"""At the peer port: two for each peer, and room for those whose other end is gone."""
APPEND_ENTRIES_PATH = "/kvraft.internal.v1.RaftService/AppendEntries"
LIMITS = Limits(message_bytes_max=MESSAGE_BYTES_MAX, connections_max=CONNECTIONS_MAX, window_bytes=8 << 20)
"""The window keeps replication streaming across links with a long round-trip time."""

# gRPC silently ignores unknown option names, so a test looks for each of these in the library.
OPTIONS: ChannelOptions = [
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
    # An unreachable peer is tried again soon: while a channel is in backoff every call fails.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    # Despite its name, the deadline for a connection, which takes three round trips with TLS.
    ("grpc.min_reconnect_backoff_ms", 2_000),
    # A peer whose address has changed is found: by default a name is looked up twice a minute at most.
    ("grpc.dns_min_time_between_resolutions_ms", 1_000),
    *KEEPALIVE,
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
    ("grpc.enable_retries", 0),
]


def channel(
    address: str,
    credentials: CallerCredentials | None,
    transport: TransportSetting = "auto",
    limits: Limits = LIMITS,
) -> grpc.aio.Channel:
    """Returns a channel to a peer, with a connection of its own: identical channels would share one, and a
    snapshot would delay heartbeats. Without credentials it is plaintext."""
    if select(transport) == "nghttp2":
        from kvraft.transport.channel import Channel

        pem = None if credentials is None else credentials.watched.pem
        return cast(grpc.aio.Channel, Channel(address, pem, limits))
    if credentials is None:
        return grpc.aio.insecure_channel(grpc_target(address), options=OPTIONS)
    return grpc.aio.secure_channel(grpc_target(address), credentials.current, options=OPTIONS)
