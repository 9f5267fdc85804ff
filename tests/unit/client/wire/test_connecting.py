"""Endpoints that are slow to connect, never connect, or have only just started."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress

import pytest

from kvraft.client import Client, KeyRange, KvraftError, Status, SyncClient, Unavailable
from kvraft.client.wire.endpoint import Endpoint
from kvraft.local.ports import free_ports
from tests.support.fakes.kv_server import FakeServer, dead_endpoint

HANDSHAKE_S = 1.4
"""Three round trips of 470 ms."""


@asynccontextmanager
async def distant(address: str) -> AsyncIterator[str]:
    """Yields an address that forwards each connection to `address` after HANDSHAKE_S."""
    host, port = address.split(":")

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while data := await reader.read(1 << 16):
                writer.write(data)
        finally:
            writer.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.CancelledError):
            await asyncio.sleep(HANDSHAKE_S)
            from_node, to_node = await asyncio.open_connection(host, port)
            await asyncio.gather(copy(reader, to_node), copy(from_node, writer))
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    try:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    finally:
        server.close()


@pytest.fixture
def silent() -> Iterator[str]:
    """An address that never completes a handshake."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def test_a_distant_node_is_reached() -> None:
    async def story(address: str) -> None:
        async with (
            distant(address) as one,
            distant(address) as two,
            distant(address) as three,
            Client(one, timeout_s=10) as writer,
            Client(two, timeout_s=10) as reader,
            Client(three, timeout_s=10) as observer,
        ):
            put, status, statuses = await asyncio.gather(
                writer.kv.put(b"k", b"v"), reader.cluster.status(), observer.cluster.status_of_all()
            )
            assert put.header.revision == 1
            assert status.cluster_name == "test"
            assert isinstance(statuses[three], Status)

    with FakeServer() as server:
        asyncio.run(story(server.endpoint))


def test_a_write_that_cannot_be_retried_passes_a_silent_endpoint(silent: str) -> None:
    with FakeServer() as server, SyncClient([silent, server.endpoint], timeout_s=3) as client:
        assert client.kv.delete_range(KeyRange.prefix(b"k")).deleted == 0


def test_a_write_to_a_silent_endpoint_was_not_applied(silent: str) -> None:
    with SyncClient(silent, timeout_s=0.3) as client:
        with pytest.raises(Unavailable) as failure:
            client.kv.put(b"k", b"v")
        assert (failure.value.reason, failure.value.applied) == ("CONNECT_FAILED", "no")
        assert client.cluster.status_of_all()[silent].reason == "CONNECT_FAILED"


def test_a_node_has_a_status_as_soon_as_it_has_started() -> None:
    address = dead_endpoint()
    with SyncClient(address) as client:
        assert isinstance(client.cluster.status_of_all()[address], Unavailable)
        with FakeServer(address=address):
            assert isinstance(client.cluster.status_of_all()[address], Status)


def test_a_node_is_reached_although_another_client_was_just_refused() -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with SyncClient(address) as early:
        with pytest.raises(Unavailable):
            early.cluster.status(address)
        with FakeServer(address=address), SyncClient(address) as late:
            assert late.cluster.status(address).cluster_name == "test"


def test_a_write_that_times_out_before_a_refusal_is_read_was_not_applied(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each new stream to a node that is down fails a moment after it is opened, which can be too late."""
    open_stream = Endpoint.bidirectional

    def open_slow_stream(*arguments):
        stream = open_stream(*arguments)
        stream.read = asyncio.Event().wait
        return stream

    with FakeServer() as server:
        client = SyncClient(server.endpoint)
        client.kv.put(b"k", b"registers the client")
    with client:
        with pytest.raises(KvraftError):
            client.with_timeout(1).kv.get(b"k")
        monkeypatch.setattr(Endpoint, "bidirectional", open_slow_stream)
        with pytest.raises(KvraftError) as failure:
            client.with_timeout(2).kv.put(b"k", b"v")
    assert (failure.value.reason, failure.value.applied) == ("CONNECT_FAILED", "no")


def test_a_stream_carries_calls_if_grpc_has_just_reconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Endpoint, "has_failed", True)
    with FakeServer() as server, SyncClient(server.endpoint) as client:
        client.kv.put(b"k", b"v")
        assert client.kv.get(b"k").kv.value == b"v"


@pytest.mark.parametrize("iterations", range(4))
def test_calls_fail_over_if_a_stream_without_a_connection_is_cancelled(
    monkeypatch: pytest.MonkeyPatch, iterations: int
) -> None:
    """A client with direct routing cancels a cell's stream when it changes the route."""
    open_stream, dead = Endpoint.bidirectional, dead_endpoint()

    def cancel_after(stream, iterations_left: int) -> None:
        if iterations_left:
            asyncio.get_running_loop().call_soon(cancel_after, stream, iterations_left - 1)
        else:
            stream.cancel()

    def open_and_cancel(endpoint, *arguments):
        stream = open_stream(endpoint, *arguments)
        if endpoint.address == dead:
            cancel_after(stream, iterations)
        return stream

    monkeypatch.setattr(Endpoint, "bidirectional", open_and_cancel)
    with FakeServer() as server, SyncClient([dead, server.endpoint]) as client:
        client.kv.put(b"k", b"v")
        assert client.kv.get(b"k").kv.value == b"v"


@pytest.mark.parametrize("iterations", range(8))
def test_closing_leaves_no_task_waiting_for_a_connection(
    monkeypatch: pytest.MonkeyPatch, iterations: int
) -> None:
    async def scenario() -> None:
        open_stream, opened = Endpoint.bidirectional, asyncio.Event()
        monkeypatch.setattr(Endpoint, "bidirectional", lambda *given: opened.set() or open_stream(*given))
        async with Client(dead_endpoint()) as client:
            get = asyncio.create_task(client.kv.get(b"k"))
            await opened.wait()
            for _ in range(iterations):
                time.sleep(0.005)  # noqa: ASYNC251 - lets gRPC's threads finish while the loop stands still
                await asyncio.sleep(0)
        with pytest.raises(Unavailable):
            await get
        if others := asyncio.all_tasks() - {asyncio.current_task()}:
            assert not (await asyncio.wait(others, timeout=5))[1]

    asyncio.run(scenario())
