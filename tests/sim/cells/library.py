"""Connects the Python library's pipeline to the production `PipelineServicer` of simulated nodes."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from contextvars import Context
from types import SimpleNamespace

import grpc

from kvraft.api.errors import RequestError
from kvraft.client.wire.endpoint import answer, failed
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import LeaderTracker
from kvraft.client.wire.pipeline import Pipeline
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Answer, Failed
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.admission.calls import Calls
from kvraft.rpc.batching.pipeline_service import PipelineServicer
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.v1.client_pb2 import RegisterClientResponse
from kvraft.v1.pipeline_pb2 import PipelineRequest, PipelineResponse
from kvraft.wire.status import to_status
from tests.sim.cells.cluster import Node


class _Serving:
    """A simulated node with the interface that services use."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def __getattr__(self, name: str) -> object:
        return getattr(self._node, name)

    async def write(self, command: bytes, *, work: int = 0, **routing: object) -> Answer:
        done = self._node.world.loop.create_future()
        self._node.write(command, lambda each: done.done() or done.set_result(each), **routing)
        if isinstance(outcome := await done, RequestError):
            raise outcome
        if isinstance(outcome.result, Failed):
            raise request_error(outcome.result)
        return outcome


class Stream:
    """One Pipeline call. When it breaks, the writes that its node has accepted continue."""

    def __init__(self, node: Node, requests: AsyncIterator[PipelineRequest]) -> None:
        self._world = node.world
        self._requests, self._responses = asyncio.Queue(), asyncio.Queue()
        self._sender = node.world.spawn(self._transmit(requests))
        self._server = Context().run(node.world.spawn, self._serve(_Serving(node)))

    async def _serve(self, node: _Serving) -> None:
        context = SimpleNamespace(peer=lambda: "library", write=self._responses.put)
        Calls(level=lambda: node.feature_level).enter(context)
        servicer = PipelineServicer(node, ResponseHeaders(node, 1), None)
        await servicer.Pipeline(self._arrived(), context)

    async def _transmit(self, requests: AsyncIterator[PipelineRequest]) -> None:
        async for request in requests:
            request.dropped_writes = 0  # they only count toward an alarm, which is not simulated
            encoded = request.SerializeToString()
            await asyncio.sleep(self._world.latency_s() / 4)
            self._requests.put_nowait(encoded)

    async def _arrived(self) -> AsyncIterator[bytes]:
        while True:
            yield await self._requests.get()

    async def read(self) -> PipelineResponse:
        if (encoded := await self._responses.get()) is None:
            raise failed(grpc.StatusCode.UNAVAILABLE, "the connection was reset")
        return PipelineResponse.FromString(encoded)

    def cancel(self) -> None:
        self._sender.cancel()
        self._server.cancel()
        self._responses.put_nowait(None)


class Endpoint:
    """What a pipeline uses of `kvraft.client.wire.endpoint.Endpoint`."""

    is_connecting = is_relay = False

    def __init__(self, node: Node) -> None:
        self._node = node
        self._stream: Stream | None = None
        self.address = f"cell{node.cell.cell_id}:{node.node_id}"
        self.has_failed = False

    async def settle(self, _timeout_s: float) -> None:
        await asyncio.sleep(self._node.world.latency_s())

    async def unary(self, method, _request, timeout_s: float) -> RegisterClientResponse:
        if method.name == "UnregisterClient":
            raise failed(grpc.StatusCode.UNAVAILABLE, "the client is killed")
        assert method.name == "RegisterClient"
        command = Command(register_client={}).SerializeToString()
        try:
            registered = await answer(_Serving(self._node).write(command), timeout_s)
        except RequestError as error:
            status = to_status(error)
            raise failed(status.code, status.details, *status.trailing_metadata) from None
        return RegisterClientResponse(client_id=registered.result.client_id)

    def bidirectional(self, _method, requests: AsyncIterator[PipelineRequest]) -> Stream:
        self._stream = Stream(self._node, requests)
        return self._stream

    def disconnect(self) -> None:
        if self._stream is not None:
            self._stream.cancel()


def connect(endpoints: list[Endpoint], chance: random.Random, *, registers: bool = True) -> Pipeline:
    """Returns the pipeline of a client without direct routing."""
    # With the shorter timeout, it leaves a node before that gives up on another cell.
    failover = Failover([each.address for each in endpoints], timeout_s=chance.choice((5, 10, 10)))
    failover._endpoints, failover.rng = tuple(endpoints), chance
    return Pipeline(failover, LeaderTracker(failover), registers=registers)
