"""A library that is given more writes than its cluster can apply."""

from __future__ import annotations

import asyncio
import time

import grpc.aio
import pytest

from kvraft.v1 import client_pb2, client_pb2_grpc, pipeline_pb2, pipeline_pb2_grpc
from tests.clients.driver import Driver
from tests.clients.languages import LANGUAGES, QUICK_IN_THE_GATE, Language

EXECUTED_MAX, BATCH_S = 5, 0.05
TIMEOUT_S = 1.5
FIRST_BATCHES = 2
"""These leave before any response, with all the calls that have waited for the connection."""


class SlowNode(pipeline_pb2_grpc.PipelineServiceServicer, client_pb2_grpc.ClientServiceServicer):
    """Treats every command as a real node treats a send to a large group. It refuses nothing, like 0.7.0."""

    def __init__(self) -> None:
        self.applied = self.dropped = 0
        self.sizes: list[int] = []
        self.timeouts_ms: list[int] = []

    async def RegisterClient(self, request, context):  # noqa: N802
        return client_pb2.RegisterClientResponse(client_id=1)

    async def UnregisterClient(self, request, context):  # noqa: N802
        return client_pb2.UnregisterClientResponse()

    async def Pipeline(self, requests, context):  # noqa: N802
        async for request in requests:
            await asyncio.sleep(BATCH_S)
            count = len(request.writes.commands)
            executed = min(count, EXECUTED_MAX)
            self.applied += executed
            self.sizes.append(count)
            self.timeouts_ms.append(request.timeout_ms)
            self.dropped += request.dropped_writes
            skipped = {"error": {"code": 8, "reason": "TOO_MUCH_WORK"}}
            results = [{"revision": 1}] * executed + [skipped] * (count - executed)
            yield pipeline_pb2.PipelineResponse(tag=request.tag, header={"revision": 1}, results=results)


class BusyNode(SlowNode):
    """Applies whole batches, and drops one when its stream ends. The first ones time out at any size."""

    stalled_until = None

    async def Pipeline(self, requests, context):  # noqa: N802
        async for request in requests:
            self.stalled_until = self.stalled_until or time.monotonic() + TIMEOUT_S
            await asyncio.sleep(self.stalled_until - time.monotonic())
            count = len(request.writes.commands)
            await asyncio.sleep(max(2, count / EXECUTED_MAX) * BATCH_S)
            results = [{"revision": 1}] * count
            yield pipeline_pb2.PipelineResponse(tag=request.tag, header={"revision": 1}, results=results)


async def flood(language: Language, node: SlowNode, *, ports: int = 1, rounds: int = 120) -> list[bool]:
    """Offers 6 times the node's capacity. Returns whether each call has succeeded."""
    server = grpc.aio.server()
    pipeline_pb2_grpc.add_PipelineServiceServicer_to_server(node, server)
    client_pb2_grpc.add_ClientServiceServicer_to_server(node, server)
    endpoints = ",".join(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}" for _ in range(ports))
    await server.start()
    try:
        async with asyncio.timeout(150), Driver(language.run) as driver:
            await driver.do("connect", endpoints=endpoints, timeout_s=TIMEOUT_S)
            calls = []
            for _ in range(rounds):
                calls += [driver.begin("put", key="k", value="v").ended for _ in range(6 * EXECUTED_MAX)]
                await asyncio.sleep(BATCH_S)
            outcomes = await asyncio.gather(*calls, return_exceptions=True)
    finally:
        await server.stop(None)
    return [isinstance(each, dict) for each in outcomes]


@pytest.mark.parametrize("language", [each.parameter for each in LANGUAGES.values()])
def test_the_work_of_the_cluster_goes_to_calls_that_still_wait(language: Language) -> None:
    language.make()
    node = SlowNode()
    succeeded = sum(asyncio.run(flood(language, node)))
    assert succeeded >= 0.6 * node.applied > 0
    assert 0 < sum(node.sizes[FIRST_BATCHES:]) <= 4 * node.applied
    assert node.dropped > node.applied, "the node can raise its alarm"
    # A driver's first call may have a longer timeout, for the start of its runtime.
    assert 0 < min(node.timeouts_ms) <= max(node.timeouts_ms[1:]) <= 1000 * TIMEOUT_S


@pytest.mark.parametrize("language", QUICK_IN_THE_GATE)
def test_batches_that_time_out_become_smaller_and_get_more_time(language: Language) -> None:
    language.make()
    succeeded = asyncio.run(flood(language, BusyNode(), ports=2, rounds=240))
    capacity = 120 * EXECUTED_MAX  # of the second half
    assert sum(succeeded[len(succeeded) // 2 :]) >= 0.3 * capacity
