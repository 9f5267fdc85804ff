"""Long polling of the push feed and the change feed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sized
from typing import TypeVar

from google.protobuf.message import Message

from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method
from kvraft.v1 import change_pb2, push_pb2

_POLL_S_MAX = 30.0

ResponseT = TypeVar("ResponseT", bound=Message)


async def lease(
    failover: Failover,
    method: Method[ResponseT],
    request: push_pb2.LeasePushEntriesRequest | change_pb2.LeaseChangesRequest,
    *,
    wait_s: float,
    leased: Callable[[ResponseT], Sized],
) -> ResponseT:
    """Repeats a request until something is leased or the wait is over. Raises KvraftError."""
    clock = asyncio.get_running_loop().time
    ends_at_s = clock() + wait_s
    while True:
        # Each poll is shorter than an attempt's timeout, so that a node that hangs is detected.
        part_s = min(max(0.0, ends_at_s - clock()), failover.timeout_s / 4, _POLL_S_MAX)
        request.wait.FromMilliseconds(round(part_s * 1000))
        response = await failover.attempts(repeatable=True).call(method, request)
        if len(leased(response)) or clock() >= ends_at_s:
            return response
