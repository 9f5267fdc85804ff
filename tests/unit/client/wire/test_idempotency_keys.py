"""Writes of a client that does not register are retried, and applied once."""

from __future__ import annotations

import asyncio

from kvraft.client import Client
from tests.support.fakes.one_node import one_node


def test_a_write_whose_response_is_lost_is_applied_once() -> None:
    async def run() -> None:
        async with (
            one_node() as served,
            Client(served.endpoints, timeout_s=30, idempotency_keys=True) as client,
        ):
            served.node.lost_answers = 2
            await client.kv.put(b"k", b"v")
            await client.kv.put(b"k", b"v")
            assert (len(served.node.log), served.node.revision) == (4, 2)

    asyncio.run(run())
