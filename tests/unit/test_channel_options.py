"""gRPC passes over options it does not know: a misspelt one is no error, it has no effect."""

from __future__ import annotations

from pathlib import Path

import pytest
from grpc._cython import cygrpc

from kvraft.client.wire.links import CHANNEL_OPTIONS
from kvraft.peers import channels
from kvraft.proxy.pool import FIXED_WINDOW, PING_TIMEOUT
from kvraft.wire.servers import server_options


@pytest.fixture(scope="module")
def library() -> bytes:
    return Path(cygrpc.__file__).read_bytes()


SERVER_OPTIONS = server_options(message_bytes_max=1, connections_max=1)


@pytest.mark.parametrize(
    "name",
    sorted(
        {
            name
            for name, _ in (
                *channels.OPTIONS,
                *SERVER_OPTIONS,
                *CHANNEL_OPTIONS,
                *FIXED_WINDOW,
                *PING_TIMEOUT,
            )
        }
    ),
)
def test_every_channel_option_is_known_to_grpc(library: bytes, name: str) -> None:
    assert name.encode() + b"\0" in library
