"""Health checks of nodes. They need no token, so all callers share their results."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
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
"""How long `find_serving` waits for busy nodes. It is below the 3 s that a gateway allows its workers."""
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

    @property
    def is_cached(self) -> bool:
        """Whether `find` returns without a health check."""
        return self._is_reachable and asyncio.get_running_loop().time() - self._checked_s < NODE_S

    async def find(self) -> str:
        """Returns its address. Raises Unavailable if no node responds."""
        if not self.is_cached:
            clock, checks = asyncio.get_running_loop().time, self._checks
            async with self._checking:
                if checks == self._checks:  # otherwise a check has finished in the meantime
                    self._is_reachable = await find_serving(self.failover) is not None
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


async def find_serving(failover: Failover, *, needs_leader: bool = False) -> bool | None:
    """Fails over to a serving node. Returns whether there is one, or None if no node responds.

    The current node has a head start of `HEALTH_S`, so it stays in use if all are equally busy. After a
    response that is not SERVING, the remaining nodes get only `HEALTH_S`, except with `needs_leader`."""
    current, *others = failover.endpoints
    clock = asyncio.get_running_loop().time
    due_s, result = clock() + BUSY_S, None
    checks = [asyncio.create_task(_ask(current))]
    try:
        await asyncio.wait(checks, timeout=HEALTH_S)
        if checks[0].done() and checks[0].result()[1]:
            return True
        checks += [asyncio.create_task(_ask(each)) for each in others]
        with suppress(TimeoutError):
            async with asyncio.timeout_at(due_s) as timeout:
                for check in asyncio.as_completed(checks):
                    endpoint, is_serving = await check
                    if is_serving:
                        if failover.uses(current):  # otherwise a call has failed over in the meantime
                            failover.use(endpoint)
                        return True
                    if is_serving is not None and result is None:
                        result = False
                        if not needs_leader:
                            timeout.reschedule(min(due_s, clock() + HEALTH_S))
        return result
    finally:
        for task in checks:
            task.cancel()


async def is_any_available(cells: Sequence[Failover], *, needs_leader: bool) -> bool:
    """Returns whether a node of any cell responds or, with `needs_leader`, is serving.

    The first cell has a head start of `HEALTH_S`. Its check always finishes, because it moves users' calls
    away from a hung node."""

    async def is_available(cell: Failover) -> bool:
        is_serving = await find_serving(cell, needs_leader=needs_leader)
        return bool(is_serving) if needs_leader else is_serving is not None

    checks = [first := asyncio.create_task(is_available(cells[0]))]
    try:
        await asyncio.wait(checks, timeout=HEALTH_S)
        if first.done() and first.result():
            return True
        checks += [asyncio.create_task(is_available(cell)) for cell in cells[1:]]
        await first
        for check in asyncio.as_completed(checks):
            if await check:
                return True
        return False
    finally:
        for task in checks:
            task.cancel()


async def _ask(endpoint: Endpoint) -> tuple[Endpoint, bool | None]:
    call = endpoint.relay(_HEALTH, (), BUSY_S)
    try:
        return endpoint, await _check(call)
    finally:
        call.cancel()
