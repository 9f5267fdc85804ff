"""The tests' proxies leave no connection open, whenever they end."""

import asyncio
import gc
import socket
from contextlib import aclosing, suppress

import pytest
import uvloop

from kvraft.local.ports import free_ports
from tests.docs.network import Network
from tests.support.listener import Listener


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


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_handler_may_close_its_connection(run):
    ended = asyncio.Queue()

    async def greet(_reader, writer):
        writer.write(b"hello")
        writer.close()
        await writer.wait_closed()
        await asyncio.sleep(0)
        ended.put_nowait(asyncio.current_task())

    async def story():
        async with aclosing(Listener(greet)) as listener:
            with socket.create_connection(("127.0.0.1", listener.port)) as client:
                task = await ended.get()
                await task
                assert client.recv(5) == b"hello"

    run(story())


@pytest.mark.parametrize("iterations", range(5))
def test_a_connection_that_arrives_while_a_server_stops_is_closed(iterations):
    class Closing(asyncio.Protocol):
        def connection_made(self, transport):
            transport.close()

    async def story():
        server = await asyncio.get_running_loop().create_server(Closing, "127.0.0.1", 0)
        client.connect(server.sockets[0].getsockname())
        for _ in range(iterations):
            await asyncio.sleep(0)
        server.close()
        for _ in range(5):  # the iterations in which an accepted connection is opened and closed
            await asyncio.sleep(0)

    with socket.socket() as client:
        asyncio.run(story())
        client.settimeout(5)
        with suppress(ConnectionResetError):
            assert client.recv(1) == b""
    gc.collect()  # a leak's warning fails this test
