"""The endpoints of a cluster. A client uses one of them for as long as it works, then the next."""

from __future__ import annotations

import copy
import random
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

import grpc
from google.protobuf.message import Message

from kvraft.api.authorization import ANONYMOUS
from kvraft.client.errors import Unavailable
from kvraft.client.wire import stalls
from kvraft.client.wire.attempts import Attempts, Route
from kvraft.client.wire.endpoint import Endpoint, absolute, are_on_this_machine, is_local, parse_endpoints
from kvraft.client.wire.links import Links
from kvraft.client.wire.method import Method, ResponseT
from kvraft.client.wire.near import Near
from kvraft.client.wire.pacing import Pacing
from kvraft.client.wire.status import error_of_attempt
from kvraft.tls.files import TlsFiles
from kvraft.v1 import cluster_pb2

_STATUS = Method("/kvraft.v1.ClusterService/Status", cluster_pb2.StatusResponse.FromString)


class OwnerRoute(Protocol):
    """Leads to the cell that owns the data of a request."""

    @property
    def leader(self) -> Route: ...

    async def call(self, method: Method[ResponseT], request: Message, timeout_s: float) -> ResponseT: ...


class Router(Protocol):
    """Chooses the route of a request; None stands for the configured endpoints."""

    def route_of(self, method: Method[ResponseT], request: Message) -> OwnerRoute | None: ...


class _InUse:
    """The index of the current endpoint, shared by the copies of a failover."""

    __slots__ = ("index",)

    def __init__(self) -> None:
        self.index = 0


class Failover:
    """The endpoints of a cluster, and the one in use."""

    __slots__ = ("_endpoints", "_in_use", "binding", "links", "near", "rng", "router", "timeout_s")

    def __init__(
        self,
        endpoints: str | Sequence[str],
        timeout_s: float,
        tls: TlsFiles | None = None,
        token: str | Path | None = None,
        zone: str = "",
        *,
        number: int = 0,
        via: str = "",
    ) -> None:
        """`number`, `via`: see `Links`; each number begins at another endpoint. Raises ValueError;
        RuntimeError in a process that can have no client."""
        via = absolute(via)
        if via and not is_local(via):
            raise ValueError(f"via is {via!r}: expected the admin socket of a node, as unix:/PATH")
        self.links = Links(tls, token, number, via)
        addresses = parse_endpoints(endpoints, encrypted=tls is not None)
        if token not in (None, ANONYMOUS) and tls is None and not are_on_this_machine(addresses):
            raise ValueError("a token requires TLS: configure the CA certificate (tls, --ca-file)")
        self._endpoints = tuple(Endpoint(address, self.links) for address in addresses)
        self._in_use = _InUse()
        self._in_use.index = number % len(self._endpoints)
        self.binding = self.links.binding
        self.rng = random.Random()
        self.timeout_s = _timeout(timeout_s)
        self.near = Near(zone, self._endpoints, self._status) if zone else None
        self.router: Router | None = None
        """Sends requests for user data to the owning cell, if direct routing is enabled."""

    def _derive(self, base: Failover, endpoints: Sequence[Endpoint]) -> None:
        """Initializes this object with the settings of `base` and other endpoints."""
        self.links, self.binding, self.rng, self.timeout_s = (
            base.links,
            base.binding,
            base.rng,
            base.timeout_s,
        )
        self._endpoints, self._in_use, self.router = tuple(endpoints), _InUse(), None
        self.near = None if base.near is None else Near(base.near.zone, self._endpoints, self._status)

    async def _status(self) -> cluster_pb2.StatusResponse:
        return await self.call(_STATUS, cluster_pb2.StatusRequest())

    def with_timeout(self, timeout_s: float) -> Failover:
        """Returns the same endpoints with another timeout. Raises ValueError."""
        other = copy.copy(self)
        other.timeout_s = _timeout(timeout_s)
        return other

    @property
    def addresses(self) -> tuple[str, ...]:
        return tuple(endpoint.address for endpoint in self._endpoints)

    @property
    def endpoints(self) -> tuple[Endpoint, ...]:
        """All of them, the one in use first."""
        self.check_open()
        return self._endpoints[self._in_use.index :] + self._endpoints[: self._in_use.index]

    @property
    def endpoint(self) -> Endpoint:
        """Where to send the next attempt."""
        self.check_open()
        return self._endpoints[self._in_use.index]

    async def find(self) -> Endpoint:
        """Returns where to send the next attempt."""
        return self.endpoint

    def pacing(self) -> Pacing:
        """The deadline and the backoff of a call that begins now."""
        return Pacing(self.timeout_s, len(self._endpoints), self.rng)

    def attempts(self, *, repeatable: bool = True) -> Attempts:
        """The attempts of a call that any node serves."""
        return Attempts(self, self.pacing, repeatable=repeatable)

    async def call(self, method: Method[ResponseT], request: Message) -> ResponseT:
        """Sends a request until it is answered. Raises KvraftError."""
        if self.router is not None and (route := self.router.route_of(method, request)) is not None:
            return await route.call(method, request, self.timeout_s)
        if self.near is not None:
            self.check_open()
            response = await self.near.read(method, request, self.timeout_s)
            if response is not None:
                return response
        return await self.attempts(repeatable=method.is_repeatable).call(method, request)

    async def call_at(self, address: str, method: Method[ResponseT], request: Message) -> ResponseT:
        """Makes one attempt at one of the endpoints. Raises KvraftError; ValueError if it is none of them."""
        self.check_open()
        if address not in self.addresses:
            raise ValueError(f"{address!r} is not one of the client's endpoints {', '.join(self.addresses)}")
        endpoint = self._endpoints[self.addresses.index(address)]
        endpoint.connect()
        try:
            return await self._call_once(endpoint, method, request)
        except Unavailable as error:
            if "Connection refused" not in str(error):
                raise
        # gRPC may have repeated an earlier refusal, even another client's, and the node may be up by now.
        fresh = endpoint.unshared()
        try:
            return await self._call_once(fresh, method, request)
        finally:
            await fresh.close()

    async def _call_once(self, endpoint: Endpoint, method: Method[ResponseT], request: Message) -> ResponseT:
        pacing = self.pacing()
        await endpoint.settle(pacing.left_s)
        try:
            return await endpoint.unary(method, request, pacing.left_s)
        except grpc.aio.AioRpcError as status:
            raise error_of_attempt(status, method, endpoint.address) from None

    async def attempt(self, method: Method[ResponseT], request: Message, timeout_s: float) -> ResponseT:
        """Makes one attempt at the endpoint in use. Raises KvraftError."""
        endpoint = self._endpoints[self._in_use.index]
        try:
            return await endpoint.unary(method, request, timeout_s)
        except grpc.aio.AioRpcError as status:
            raise error_of_attempt(status, method, endpoint.address) from None

    def use(self, endpoint: Endpoint) -> None:
        """Makes an endpoint the current one."""
        self._in_use.index = self._endpoints.index(endpoint)

    def uses(self, endpoint: Endpoint) -> bool:
        """Whether it is the one in use."""
        return endpoint is self._endpoints[self._in_use.index]

    def leave(self, endpoint: Endpoint) -> None:
        """Fails over from an endpoint to the next, unless another call has already done so."""
        if self.uses(endpoint):
            self._in_use.index = (self._in_use.index + 1) % len(self._endpoints)
        if not self.binding.is_closed and endpoint.is_connecting:
            # All may be distant. One handshake after the other would use up the timeout.
            for each in self._endpoints:
                each.connect()

    async def close(self) -> None:
        self.binding.close()
        await stalls.close(self.links)
        for endpoint in self._endpoints:
            await endpoint.close()

    def check_open(self) -> None:
        """Raises ClientClosed; RuntimeError in another event loop, or after a fork."""
        self.binding.check()


def _timeout(timeout_s: float) -> float:
    if timeout_s <= 0:
        raise ValueError(f"timeout_s is {timeout_s}: expected a positive number of seconds")
    return timeout_s
