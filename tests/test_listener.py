"""The tests' proxies leave no connection open, whenever they end."""

import asyncio
import socket
from contextlib import suppress

import pytest

from kvraft.local.ports import free_ports
from tests.docs.network import Network


@pytest.mark.parametrize("iterations", range(10))
def test_a_connection_that_arrives_while_the_proxy_ends_is_closed(iterations):
    (port,) = free_ports(1)

    async def story():
        async with Network(target.getsockname()[1]).listening(port):
            client.connect(("127.0.0.1", port))
            for _ in range(iterations):
                await asyncio.sleep(0)

    with socket.create_server(("127.0.0.1", 0)) as target, socket.socket() as client:
        asyncio.run(story())
        client.settimeout(5)
        with suppress(ConnectionResetError):
            assert client.recv(1) == b""
