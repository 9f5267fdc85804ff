"""Chooses the node for a stream. All callers share what is known about the leader and about healthy nodes, so
the cost of discovery does not grow with their number."""

from __future__ import annotations

import asyncio
import copy
import itertools
import math
from contextlib import suppress

import grpc.aio
from grpc_health.v1 import health_pb2

from kvraft.api.authorization import FIND_LEADER_HEADER
from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError, Unavailable
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import Leader
from kvraft.client.wire.token import Headers
from kvraft.proxy.pool import Pool, PooledFailover, headers_for
from kvraft.tls.files import TlsFiles

LEADER_S = 1.0
"""How long the leader's address is cached."""
FOLLOW_S = 3.0
"""How often a stream at the leader checks for a new leader."""
NODE_S = 1.0
"""How long a successful health check is cached."""
HEALTH_S = 0.5
"""Timeout of a health check."""
STREAMS_PER_TURN = 500
"""Consecutive streams that go to one node before the next node takes its turn."""

_FIND_LEADER = (FIND_LEADER_HEADER, "1")
"""Asks for the leader's address, which nodes otherwise hide from end users."""
_HEALTH = "/grpc.health.v1.Health/Check"


class Nodes:
    """The gateway's view of the cluster."""

    def __init__(self, endpoints: str, tls: TlsFiles | None, timeout_s: float) -> None:
        """Raises ValueError, TlsError."""
        self.calls = Pool(endpoints, tls, timeout_s)
        """For responses that the gateway reads at once."""
        self.streams = Pool(endpoints, tls, timeout_s)
        """For responses that are read at a caller's pace: nodes apply backpressure per connection."""
        self.current = PooledFailover(self.calls, headers_for(""))
        """Tracks the node that end users' calls go to."""
        self.leader = _LeaderCache(self.calls)
        count = len(self.calls.addresses)
        self._healthy = [HealthyNode(self.calls, (index + 1) % count) for index in range(count)]
        self._opened = itertools.count()

    def assign(self) -> HealthyNode:
        """Returns the node for a new stream."""
        return self._healthy[next(self._opened) // STREAMS_PER_TURN % len(self._healthy)]

    async def close(self) -> None:
        """Closes all connections."""
        await self.leader.close()
        await self.streams.close()
        await self.calls.close()


class _LeaderCache:
    """The leader's address. The gateway has no permissions, so a lookup uses the token of a caller."""

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._address = ""
        self._found_s = -math.inf
        self._lookup: asyncio.Task[str | KvraftError] | None = None

    async def find(self, headers: Headers) -> str:
        """Returns the address. Raises Unavailable without a leader, or the error for the caller's token."""
        if asyncio.get_running_loop().time() - self._found_s < LEADER_S:
            return self._address
        if self._lookup is None or self._lookup.done():
            self._lookup = asyncio.create_task(self._look_up(headers))
            found = await asyncio.shield(self._lookup)
        else:
            found = await asyncio.shield(self._lookup)
            if not isinstance(found, str | Unavailable):  # another caller's token was refused
                found = await self._look_up(headers)
        if isinstance(found, KvraftError):
            raise copy.copy(found)
        return found

    async def _look_up(self, headers: Headers) -> str | KvraftError:
        leader = Leader(PooledFailover(self._pool, (*headers, _FIND_LEADER)))
        try:
            self._address = (await leader.find()).address
            self._found_s = asyncio.get_running_loop().time()
        except KvraftError as error:
            return error
        finally:
            await leader.close()
        return self._address

    def forget(self, address: str) -> None:
        """Notes that a node has failed or is no longer the leader."""
        if address == self._address:
            self._found_s = -math.inf

    async def close(self) -> None:
        """Cancels the lookup in progress."""
        if self._lookup is not None:
            self._lookup.cancel()
            await asyncio.wait((self._lookup,))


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
            raise Unavailable("no node answers", reason=Reason.CONNECT_FAILED.name)
        return self.failover.endpoint.address

    def forget(self, address: str) -> None:
        """Notes that a node has failed."""
        if address == self.failover.endpoint.address:
            self.failover.leave(self.failover.endpoint)
            self._checked_s = -math.inf


class KnownLeader:
    """One caller's route to the leader."""

    __slots__ = ("_cache", "_pool", "headers")

    def __init__(self, nodes: Nodes, headers: Headers) -> None:
        self._cache = nodes.leader
        self._pool = nodes.streams
        self.headers = headers

    async def find(self) -> Endpoint:
        """Returns the leader's endpoint. Raises KvraftError."""
        return self._pool.endpoint(await self._cache.find(self.headers), self.headers)

    async def is_another_than(self, endpoint: Endpoint) -> None:
        """Waits until another node leads. The previous leader may hang and never report it."""
        while True:
            await asyncio.sleep(FOLLOW_S)
            with suppress(KvraftError):
                if await self._cache.find(self.headers) != endpoint.address:
                    return

    def leave(self, endpoint: Endpoint) -> None:
        """Notes that the endpoint has failed."""
        self._cache.forget(endpoint.address)


class KnownNode:
    """One caller's route to a healthy node."""

    __slots__ = ("_headers", "_pool", "healthy")

    def __init__(self, nodes: Nodes, headers: Headers) -> None:
        self.healthy = nodes.assign()
        self._pool = nodes.streams
        self._headers = headers

    async def find(self) -> Endpoint:
        """Returns the node's endpoint. Raises Unavailable."""
        return self._pool.endpoint(await self.healthy.find(), self._headers)

    def leave(self, endpoint: Endpoint) -> None:
        """Notes that the endpoint has failed."""
        self.healthy.forget(endpoint.address)


class Way:
    """The routes of one stream."""

    __slots__ = ("headers", "leader", "node", "pool")

    def __init__(self, nodes: Nodes, headers: Headers) -> None:
        self.pool = nodes.streams
        self.headers = headers
        self.leader = KnownLeader(nodes, headers)
        self.node = KnownNode(nodes, headers)

    @property
    def failover(self) -> Failover:
        """A new failover, which the stream need not keep or close."""
        return PooledFailover(self.pool, self.headers, self.node.healthy.failover)


async def find_serving(failover: Failover) -> bool:
    """Goes on to a node that serves, if there is one. Returns whether any answers."""
    answers = False
    for _ in failover.addresses:
        endpoint = failover.endpoint
        call = endpoint.relay(_HEALTH, (), HEALTH_S)
        with suppress(grpc.aio.AioRpcError):
            await call.write(health_pb2.HealthCheckRequest().SerializeToString())
            await call.done_writing()
            if isinstance(answer := await call.read(), bytes):
                health = health_pb2.HealthCheckResponse.FromString(answer)
                if health.status == health_pb2.HealthCheckResponse.SERVING:
                    return True
                answers = True
        failover.leave(endpoint)
    return answers
