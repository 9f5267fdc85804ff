"""The sizes and timeouts of a server or channel. Those that grpcio can enforce apply to it too."""

from __future__ import annotations

from dataclasses import dataclass

STREAMS_MAX = 1_024
"""Concurrent calls on one connection."""
METADATA_BYTES_MAX = 32 << 10
"""The headers of one call, counting 32 bytes extra per field."""
HEADERS_MAX = 100
"""Per call. gRPC stores each header separately, so 1,000 empty ones cost as much as a 100 KiB request."""
TOO_MANY_HEADERS = f"the call has too many headers; at most {HEADERS_MAX} are allowed"
CONTINUATIONS_MAX = 16
"""CONTINUATION frames in one header block."""
CONNECTION_WINDOW_BYTES = 16 << 20
"""Also the maximum window of a stream."""
CLIENT_KEEPALIVE_TIMEOUT_S = 60.0
"""As long as grpcio waits. A client may be busy, or a proxy may hold the ping behind a download."""
SMALL_MESSAGE_BYTES = 16 << 10
"""A write returns at once while its stream has no more than this unsent. Larger requests are not batched."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """The limits of one port or channel."""

    message_bytes_max: int
    sent_bytes_max: int = 0
    """The size of a sent message, if it differs from `message_bytes_max`."""
    connections_max: int = 1
    window_bytes: int = 128 << 10
    """How far a sender may run ahead of the reader on a new stream."""
    window_growth_bytes_max: int = 64 << 20
    """What the windows of all streams together may grow by."""
    upload_bytes_max: int = 32 << 20
    """The total size of the messages larger than the window that one connection may be sending."""
    held_bytes_max: int = 384 << 20
    """Buffers of all connections of a server. Beyond this, the connection that holds most is closed."""
    handshake_timeout_s: float = 10.0
    idle_timeout_s: float = 300.0
    """A server closes a connection that has had no call for this long. A quiet stream is a call."""
    keepalive_interval_s: float = 10.0
    """A connection is pinged after this much silence."""
    keepalive_timeout_s: float = 5.0
    """For the response to a ping. It starts again while the peer receives the data that precedes the ping."""
