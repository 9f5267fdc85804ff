"""Detects a stalled node: one that cannot serve a linearizable read while another node can.

It may hang, be unreachable, have lost its peers or wait for its disk. In each case, its streams look idle.
All streams at a node share one probe. If no node can serve, as during an election, they stay where they are.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import Context
from weakref import WeakKeyDictionary

import grpc.aio

from kvraft.api.authorization import FIND_LEADER, PROBE_LEASE_ID
from kvraft.client.errors import ClientClosed, KvraftError
from kvraft.client.wire.attempts import is_retried
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.method import Method
from kvraft.client.wire.status import error_of_attempt
from kvraft.v1 import lease_pb2

INTERVAL_S = 1.5
SUSPECT_S = 0.5
"""If a probe takes longer, the other nodes are probed too."""
CONFIRM_S = 1.0
"""The time that a node has left once another has responded, besides the round trips of a new connection."""
PROBE_S = 5.0
_GET_LEASE = Method("/kvraft.v1.LeaseService/GetLease", lease_pb2.GetLeaseResponse.FromString, FIND_LEADER)

Probed = Callable[[], tuple[Endpoint, Sequence[Endpoint]]]
"""Returns the node of a stream, and the nodes to compare it with."""


async def probe(endpoint: Endpoint, timeout_s: float = PROBE_S) -> KvraftError | None:
    """Returns why a node cannot serve a linearizable read. GetLease is the one that needs no permission."""
    try:
        await endpoint.unary(_GET_LEASE, lease_pb2.GetLeaseRequest(lease_id=PROBE_LEASE_ID), timeout_s)
    except grpc.aio.AioRpcError as failure:
        if is_retried(error := error_of_attempt(failure, _GET_LEASE, endpoint.address)):
            return error
    return None


async def _is_stalled(endpoint: Endpoint, endpoints: Sequence[Endpoint]) -> bool:
    """Probes a node, and compares it with the others if it is slow."""
    others = [each for each in endpoints if each.address != endpoint.address]
    if not others:
        return False
    own = asyncio.create_task(probe(endpoint))
    tasks: list[asyncio.Task[float | None]] = []

    def has_served() -> bool:
        return own.done() and own.result() is None

    try:
        await asyncio.wait((own,), timeout=SUSPECT_S)
        if has_served():
            return False
        tasks = [asyncio.create_task(_round_trip_s(each)) for each in others]
        for answered in asyncio.as_completed(tasks):
            round_trip_s = await answered
            if has_served():
                break
            if round_trip_s is not None:
                # On a slow link, the first probe may only be waiting behind a large message.
                fresh = endpoint.unshared()
                try:
                    return await probe(fresh, CONFIRM_S + 4 * round_trip_s) is not None and not has_served()
                finally:
                    await fresh.close()
        return False
    finally:
        for task in (own, *tasks):
            task.cancel()
        await asyncio.gather(own, *tasks, return_exceptions=True)


async def _round_trip_s(endpoint: Endpoint) -> float | None:
    """Returns the latency of a node that serves. The first probe may wait for a connection or an election."""
    if await probe(endpoint) is not None:
        return None
    clock = asyncio.get_running_loop().time
    began_s = clock()
    return clock() - began_s if await probe(endpoint) is None else None


class _Monitor:
    """Probes one node for as long as it has streams."""

    def __init__(self) -> None:
        self.streams: dict[Callable[[], object], Probed] = {}
        self.task: asyncio.Task[None] | None = None

    async def run(self) -> None:
        with suppress(ClientClosed, grpc.aio.UsageError):
            while True:
                await asyncio.sleep(INTERVAL_S)
                # In a gateway, the newest stream is the most likely to have a valid token.
                if await _is_stalled(*next(reversed(self.streams.values()))()):
                    for interrupt in list(self.streams):
                        interrupt()


_MONITORS = WeakKeyDictionary[object, dict[str, _Monitor]]()
"""By the owner of the connections, and by address."""


async def close(owner: object) -> None:
    """Stops the probes of a client, whose application may never finish its iterators."""
    tasks = [each.task for each in _MONITORS.get(owner, {}).values() if each.task and each.task.cancel()]
    if tasks:
        await asyncio.wait(tasks)


def on_stall(
    endpoint: Endpoint, endpoints: Sequence[Endpoint], interrupt: Callable[[], object]
) -> AbstractContextManager[None]:
    """Calls `interrupt` whenever the node at `endpoint` is found stalled, compared with `endpoints`."""
    return monitored(endpoint.owner, endpoint.address, lambda: (endpoint, endpoints), interrupt)


@contextmanager
def monitored(owner: object, address: str, probed: Probed, interrupt: Callable[[], object]) -> Iterator[None]:
    """Like `on_stall`, for a stream that saves memory by keeping no endpoints."""
    monitor = _MONITORS.setdefault(owner, {}).setdefault(address, _Monitor())
    monitor.streams[interrupt] = probed
    if monitor.task is None or monitor.task.done() or monitor.task.cancelling():
        monitor.task = asyncio.create_task(monitor.run(), name="kvraft-probe", context=Context())
    try:
        yield
    finally:
        del monitor.streams[interrupt]
        if not monitor.streams:
            monitor.task.cancel()
