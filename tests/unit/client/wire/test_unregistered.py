"""A client that does not register: its writes have no number, and are sent again only if that is safe."""

from __future__ import annotations

import asyncio

import grpc
import pytest

from kvraft.client import Client, OutcomeUnknown
from tests.support.fakes.kv_server import Failure, FakeNode, FakeServer

Code = grpc.StatusCode


def test_unregistered_client_writes_without_registering(server: FakeServer, node: FakeNode) -> None:
    async def run() -> None:
        async with Client(server.endpoint, register=False) as client:
            await client.kv.put(b"k", b"v")
            await client.kv.delete(b"k")
        assert not node.clients
        assert "RegisterClient" not in [str(call) for call in node.calls]

    asyncio.run(run())


def test_unregistered_client_retries_unapplied_writes(server: FakeServer, node: FakeNode) -> None:
    async def run() -> None:
        node.fail("Put", Failure(code=Code.UNAVAILABLE, reason="NO_LEADER"), times=2)
        async with Client(server.endpoint, register=False) as client:
            await client.kv.put(b"k", b"v")
        assert node.keys[b"k"].version == 1

    asyncio.run(run())


def test_unregistered_client_reports_a_possibly_applied_write_as_unknown(
    server: FakeServer, node: FakeNode
) -> None:
    async def run() -> None:
        node.fail("Put", Failure(code=Code.UNAVAILABLE, reason="OUTCOME_UNKNOWN", applied="unknown"))
        async with Client(server.endpoint, register=False, timeout_s=20) as client:
            with pytest.raises(OutcomeUnknown):
                await client.kv.put(b"k", b"v")
            await client.kv.put(b"k", b"w")
        assert node.keys[b"k"].value == b"w"

    asyncio.run(run())


def test_discarded_write_response_causes_no_failover(
    pair: tuple[FakeServer, FakeServer],
) -> None:
    """It was answered, so nothing else that is under way there is to be of unknown outcome."""
    first, second = pair
    first.node.fail(
        "Put", Failure(code=Code.RESOURCE_EXHAUSTED, reason="ANSWER_TOO_LARGE", applied="unknown")
    )

    async def run() -> None:
        async with Client(f"{first.endpoint},{second.endpoint}", register=False) as client:
            with pytest.raises(OutcomeUnknown) as told:
                await client.kv.put(b"k", b"v")
            assert told.value.reason == "ANSWER_TOO_LARGE"
            assert (await client.kv.get(b"k")).header.member_id == 1

    asyncio.run(run())
