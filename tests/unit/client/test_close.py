"""A client can be closed at any moment of a connection that fails."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from kvraft.client import Client, ClientClosed, KeyRange, KvraftError, OutcomeUnknown, SyncClient
from tests.fakes.kv_server import FakeServer, dead_endpoint


def test_client_closes_cleanly_while_its_stream_breaks() -> None:
    endpoint = dead_endpoint()
    for number in range(200):
        # So short that closing meets the stream at ever another moment: gRPC takes some cancellations for the
        # end of its call.
        with (
            SyncClient(endpoint, timeout_s=0.001, register=bool(number % 2)) as client,
            contextlib.suppress(KvraftError),
        ):
            client.kv.put(b"k", b"v")


def test_call_during_close_raises_client_closed(server: FakeServer) -> None:
    """It began a new stream, which ended as a fault of the library and left its task behind."""
    server.node.hanging.add("Put")

    async def run() -> None:
        async def put_twice(client: Client) -> None:
            with contextlib.suppress(OutcomeUnknown):
                await client.kv.put(b"k", b"v")
            await client.kv.put(b"k", b"v")

        async with Client(server.endpoint, timeout_s=20) as client:
            putting = asyncio.create_task(put_twice(client))
            await asyncio.to_thread(server.node.arrived.wait)
        with pytest.raises(ClientClosed):
            await putting
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(run())


def test_a_client_leaves_nothing_for_the_next_event_loop(
    server: FakeServer, caplog: pytest.LogCaptureFixture
) -> None:
    """What gRPC has to say of a stream that was left. It was every fourth time, and is one in hundreds."""
    server.node.put(b"k", b"v")

    async def leave_a_stream() -> None:
        async with Client(server.endpoint) as client:
            async for _ in client.kv.stream_range(KeyRange()):
                break

    async def read() -> None:
        async with Client(server.endpoint) as client:
            await client.kv.get(b"k")

    for _ in range(20):
        asyncio.run(leave_a_stream())
        asyncio.run(read())
    assert len([each for each in caplog.records if each.name == "asyncio"]) <= 2
