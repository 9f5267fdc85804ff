"""gRPC passes over options it does not know: a misspelt one is no error, it has no effect."""

from __future__ import annotations

import asyncio
from pathlib import Path

import grpc.aio
import pytest
from grpc._cython import cygrpc

from kvraft.client.wire.links import CHANNEL_OPTIONS
from kvraft.peers import channels
from kvraft.proxy.pool import FIXED_WINDOW, PING_TIMEOUT
from kvraft.transport.limits import METADATA_BYTES_MAX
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


def test_the_fallback_server_accepts_all_headers_within_the_limit() -> None:
    """Beyond its soft limit, grpcio refuses calls at random."""
    headers = [("key", "x" * (METADATA_BYTES_MAX - 1_024))]

    async def story() -> set[grpc.StatusCode]:
        server = grpc.aio.server(options=server_options(message_bytes_max=1_024, connections_max=1))
        address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        await server.start()
        try:
            async with channels.channel(address, None, "grpcio") as channel:
                call = channel.unary_unary("/test/Absent")
                return {await call(b"", metadata=headers).code() for _ in range(10)}
        finally:
            await server.stop(None)

    assert asyncio.run(story()) == {grpc.StatusCode.UNIMPLEMENTED}
