"""Health checks of nodes. They need no token, so all callers share their results."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable
from contextlib import suppress

import grpc.aio
from grpc_health.v1 import health_pb2

from kvraft.api.reasons import Reason
from kvraft.client.errors import Unavailable
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.status import cause_of_connect_failure
from kvraft.proxy.pool import Pool, PooledFailover, headers_for

HEALTH_S = 0.5
"""Timeout of a health check."""
BUSY_S = 2.5
"""Timeout of the check that tells a busy node from an unreachable one. With `HEALTH_S`, it fits in the 3 s
that a gateway allows its workers."""
NODE_S = 1.0
"""How long a successful health check is cached."""
_HEALTH = "/grpc.health.v1.Health/Check"


class HealthyNode:
    """A node that recently passed a health check. A node that hangs keeps its connections open, so a stream
    opened there would wait without an error."""

    def __init__(self, pool: Pool, index: int) -> None:
        """`index`: of the preferred endpoint."""
        self.failover = PooledFailover(pool, headers_for(""))
        self.failover.start_at(index)
        self._checked_s = -math.inf
        self._checks = 0
        self._is_reachable = False
        self._checking = asyncio.Lock()

    async def find(self) -> str:
        """Returns its address. Raises Unavailable if no node responds."""
        clock, checks = asyncio.get_running_loop().time, self._checks
        if not self._is_reachable or clock() - self._checked_s >= NODE_S:
            async with self._checking:
                if checks == self._checks:  # otherwise a check has finished in the meantime
                    self._is_reachable = await find_serving(self.failover)
                    self._checked_s, self._checks = clock(), checks + 1
        if not self._is_reachable:
            raise Unavailable("no node is reachable", reason=Reason.CONNECT_FAILED.name)
        return self.failover.endpoint.address

    def forget(self, address: str) -> None:
        """Notes that a node has failed."""
        if address == self.failover.endpoint.address:
            self.failover.leave(self.failover.endpoint)
            self._checked_s = -math.inf


async def health_of(endpoint: Endpoint) -> bool | None:
    """Returns whether a node is serving, or None if it does not respond."""
    return await _check(endpoint.relay(_HEALTH, (), HEALTH_S))


async def is_any_responding(endpoints: Iterable[Endpoint]) -> bool:
    """Returns True as soon as one node responds, even if it or this process is busy."""
    calls = [each.relay(_HEALTH, (), BUSY_S) for each in endpoints]
    checks = [asyncio.create_task(_check(call)) for call in calls]
    try:
        for check in asyncio.as_completed(checks):
            if await check is not None:
                return True
        return False
    finally:
        for task, call in zip(checks, calls, strict=True):
            task.cancel()
            call.cancel()


async def describe_health(endpoint: Endpoint) -> str:
    """Returns a node's health in words, or the reason why it does not respond."""
    call = endpoint.relay(_HEALTH, (), HEALTH_S)
    if (is_serving := await _check(call)) is not None:
        return "serving" if is_serving else "responds, but has no leader or is not ready; see its /readyz"
    code = await call.code()
    if code is grpc.StatusCode.UNIMPLEMENTED:
        return "not the client port of a node"
    return cause_of_connect_failure(await call.details() or code.name, endpoint.address)


async def _check(call: grpc.aio.StreamStreamCall[bytes, bytes]) -> bool | None:
    # Writing to a call that has already timed out raises one of the last two.
    with suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError, grpc.aio.InternalError):
        await call.write(health_pb2.HealthCheckRequest().SerializeToString())
        await call.done_writing()
        if isinstance(answer := await call.read(), bytes):
            health = health_pb2.HealthCheckResponse.FromString(answer)
            return bool(health.status == health_pb2.HealthCheckResponse.SERVING)
    return None


async def find_serving(failover: Failover) -> bool:
    """Fails over to a serving node, if there is one. Returns whether any node responds."""
    has_responded = False
    for _ in failover.addresses:
        endpoint = failover.endpoint
        if is_serving := await health_of(endpoint):
            return True
        has_responded |= is_serving is not None
        failover.leave(endpoint)
    return has_responded
