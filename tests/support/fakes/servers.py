"""gRPC servers for tests, on either transport."""

from __future__ import annotations

import os

import pytest

from kvraft.api.limits import CLIENT_MESSAGE_BYTES_MAX
from kvraft.transport.limits import Limits
from kvraft.wire import servers, transports

needs_nghttp2 = pytest.mark.skipif(
    bool(transports.why_unavailable()), reason=f"no nghttp2 transport: {transports.why_unavailable()}"
)
TRANSPORTS = [pytest.param("nghttp2", marks=needs_nghttp2), "grpcio"]
"""Parameters for a test or fixture that runs on both."""
LIMITS = Limits(message_bytes_max=CLIENT_MESSAGE_BYTES_MAX, connections_max=1_000)


def new_server(transport: str | None = None) -> servers.Server:
    """Returns a client port's server. By default it uses the transport that a node would."""
    return servers.server(LIMITS, transport or os.environ.get("KVRAFT_TRANSPORT", "auto"))
