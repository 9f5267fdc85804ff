"""Which queued writes a client sends to an overloaded node."""

from __future__ import annotations

import asyncio
from collections import deque
from types import SimpleNamespace

import grpc
import pytest

from kvraft.client import Client, ResourceExhausted
from kvraft.client.wire.batch_limits import BatchLimits
from tests.support.fakes.kv_server import Failure, FakeServer


def test_a_timeout_between_two_slow_responses_does_not_hide_the_first() -> None:
    limits = BatchLimits()
    limits.note(executed=1, resent=0, took_s=0.001)
    limits.note(executed=1, resent=0, took_s=2)
    limits.note_timeout(1)
    limits.note(executed=1, resent=0, took_s=2)
    queue = deque(SimpleNamespace(ends_at_s=left_s, timeout_s=10) for left_s in (1, 9, 10))
    assert limits.drop_late(queue, calls_max=1, now_s=0) == 1
    assert [call.ends_at_s for call in queue] == [9, 10]


@pytest.mark.parametrize(("timeout_s", "first_size"), [(30, 1), (300, 20)])
def test_a_refusal_shrinks_only_the_batches_of_similar_timeouts(
    server: FakeServer, timeout_s: float, first_size: int
) -> None:
    async def story() -> None:
        async with Client(server.endpoint, timeout_s=30) as client:
            server.node.fail("Put", Failure(code=grpc.StatusCode.RESOURCE_EXHAUSTED, reason="OVERLOADED"))
            with pytest.raises(ResourceExhausted):
                await client.kv.put(b"refused", b"")
            later = client.with_timeout(timeout_s)
            await asyncio.gather(*(later.kv.put(b"key", b"") for _ in range(20)))

    asyncio.run(story())
    assert len(server.node.batches[1].writes.commands) == first_size
