"""A client can be closed at any moment of a connection that fails."""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import sys

import pytest

from kvraft.client import Client, ClientClosed, KvraftError, OutcomeUnknown, SyncClient
from tests.support.fakes.kv_server import FakeServer, dead_endpoint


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


LEAVE_AND_RETURN = """
import asyncio, sys
from kvraft.client import Client, KeyRange

async def leave_a_stream():
    async with Client(sys.argv[1]) as client:
        async for _ in client.kv.stream_range(KeyRange()):
            break

async def read():
    async with Client(sys.argv[1]) as client:
        await client.kv.get(b"k")

for _ in range(200):
    asyncio.run(leave_a_stream())
    asyncio.run(read())
"""


def test_a_client_leaves_nothing_for_the_next_event_loop(server: FakeServer) -> None:
    """gRPC complains if a call ends after its event loop. Unless closing waits for them, about 80 of these
    200 streams do. gRPC ends calls in several threads, so some remain: none on an idle machine, and up to 14
    on an overloaded one. In this process, the calls of earlier tests would count too."""
    server.node.put(b"k", b"v")
    command = [sys.executable, "-c", LEAVE_AND_RETURN, server.endpoint]
    errors = subprocess.run(command, capture_output=True, text=True, check=True).stderr
    assert errors.count("Traceback") <= 35, errors
