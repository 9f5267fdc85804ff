"""Routes for a process that serves many callers, who share connections and cached node addresses."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Protocol

import grpc.aio
from grpc_health.v1 import health_pb2

from kvraft.client.errors import KvraftError
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.token import Headers

FOLLOW_S = 3.0
"""How often a stream at the leader checks for a new leader."""
HEALTH_S = 0.5
"""Timeout of a health check."""
_HEALTH = "/grpc.health.v1.Health/Check"


class Connections(Protocol):
    """Shared connections to the nodes."""

    def endpoint(self, address: str, headers: Headers, /) -> Endpoint: ...


class LeaderCache(Protocol):
    """The cached address of the leader."""

    async def find(self, headers: Headers) -> str: ...

    def forget(self, address: str) -> None: ...


class NodeCache(Protocol):
    """The cached address of a healthy node."""

    @property
    def failover(self) -> Failover: ...

    async def find(self) -> str: ...

    def forget(self, address: str) -> None: ...


class KnownLeader:
    """One caller's route to the leader."""

    __slots__ = ("_cache", "_pool", "headers")

    def __init__(self, cache: LeaderCache, pool: Connections, headers: Headers) -> None:
        self._cache = cache
        self._pool = pool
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

    def __init__(self, healthy: NodeCache, pool: Connections, headers: Headers) -> None:
        self.healthy = healthy
        self._pool = pool
        self._headers = headers

    async def find(self) -> Endpoint:
        """Returns the node's endpoint. Raises Unavailable."""
        return self._pool.endpoint(await self.healthy.find(), self._headers)

    def leave(self, endpoint: Endpoint) -> None:
        """Notes that the endpoint has failed."""
        self.healthy.forget(endpoint.address)


async def health_of(endpoint: Endpoint) -> bool | None:
    """Returns whether a node is serving, or None if it does not respond."""
    call = endpoint.relay(_HEALTH, (), HEALTH_S)
    # Writing to a call that has already timed out raises one of the last two.
    with suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError, grpc.aio.InternalError):
        await call.write(health_pb2.HealthCheckRequest().SerializeToString())
        await call.done_writing()
        if isinstance(answer := await call.read(), bytes):
            health = health_pb2.HealthCheckResponse.FromString(answer)
            return bool(health.status == health_pb2.HealthCheckResponse.SERVING)
    return None


async def find_serving(failover: Failover) -> bool:
    """Goes on to a node that serves, if there is one. Returns whether any answers."""
    answers = False
    for _ in failover.addresses:
        endpoint = failover.endpoint
        if is_serving := await health_of(endpoint):
            return True
        answers |= is_serving is not None
        failover.leave(endpoint)
    return answers
