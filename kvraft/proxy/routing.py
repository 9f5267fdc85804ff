"""Chooses a node within a cell. All callers share what is known about the leader and about healthy nodes, so
the cost of discovery does not grow with their number.

The search for the leader is the client library's (`LeaderTracker`). This module caches its result, and gives
each caller a route that adds the caller's token.
"""

from __future__ import annotations

import asyncio
import copy
import itertools
import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from typing import NamedTuple

import structlog

from kvraft.api.authorization import CLIENT_HEADER
from kvraft.client.errors import KvraftError
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import RECHECK_S, LeaderTracker, is_rejection
from kvraft.client.wire.pacing import Pacing
from kvraft.client.wire.stalls import monitored
from kvraft.client.wire.token import Headers
from kvraft.proxy.health import HealthyNode, health_of
from kvraft.proxy.pool import Pool, PooledFailover, headers_for, new_client_id
from kvraft.tls.files import TlsFiles
from kvraft.v1.common_pb2 import ResponseHeader
from kvraft.v1.message_pb2 import ReceiveMessagesRequest

LEADER_S = 1.0
"""How long the leader's address is cached."""
FOLLOW_S = 5.0
"""The minimum time between two attempts to move end users' calls to the leader."""
LEADER_CHECK_S = 3.0
"""How often a stream at the leader checks for a new leader."""
CHOOSE_S = 0.25
"""How often a route that waits for a health check finds out whether another cell has taken over."""
STREAMS_PER_TURN = 500
"""Consecutive streams that go to one node before the next node takes its turn."""
RELAY_S = 30.0
"""How long a relay is used and reported after its last lookup."""

_log = structlog.get_logger(__name__)


class Target(NamedTuple):
    """The leader, or a follower that relays to it."""

    address: str
    is_relay: bool = False


class Nodes:
    """The gateway's view of one cell."""

    def __init__(self, endpoints: str, tls: TlsFiles | None, timeout_s: float) -> None:
        """Raises ValueError, TlsError."""
        self.calls = Pool(endpoints, tls, timeout_s)
        """For responses that the gateway reads at once."""
        self.streams = Pool(endpoints, tls, timeout_s)
        """For responses that are read at a caller's pace: nodes apply backpressure per connection."""
        self.media = Pool(endpoints, tls, timeout_s, is_media=True)
        """For the content of files, which must neither fill memory nor delay messages."""
        self.current = PooledFailover(self.calls, headers_for(""))
        """Tracks the node that end users' calls go to."""
        self.leader = _LeaderCache(self.calls)
        count = len(self.calls.addresses)
        self._healthy = [HealthyNode(self.calls, (index + 1) % count) for index in range(count)]
        self._opened = itertools.count()
        self._following: asyncio.Task[None] | None = None
        self._follow_due_s = -math.inf if count > 1 else math.inf
        self.on_outage: set[Callable[[], object]] = set()
        """Each ends a stream that can continue in another cell."""

    def to_leader(self, headers: Headers) -> LeaderRoute:
        """Returns a caller's route to the leader."""
        return LeaderRoute(self, headers)

    def follow_leader(self, header: ResponseHeader, headers: Headers) -> None:
        """Moves end users' calls to the leader after a response from a follower, to save a hop."""
        if header.leader_id not in (0, header.member_id) and time.monotonic() >= self._follow_due_s:
            self._follow_due_s = math.inf
            self._following = asyncio.create_task(self._move_to_leader(headers))

    async def _move_to_leader(self, headers: Headers) -> None:
        try:
            with suppress(KvraftError):
                target = await self.leader.find(headers)
                for endpoint in self.current.endpoints[1:]:
                    if target == Target(endpoint.address) and await health_of(endpoint):
                        self.current.use(endpoint)
        finally:
            self._follow_due_s = time.monotonic() + FOLLOW_S

    def on_stall(
        self, address: str, route: LeaderRoute | NodeRoute, interrupt: Callable[[], object]
    ) -> AbstractContextManager[None]:
        """Calls `interrupt` if the node of a stream stalls."""
        return monitored(self.streams, address, partial(self._probed, address, route), interrupt)

    def _probed(self, address: str, route: LeaderRoute | NodeRoute) -> tuple[Endpoint, Sequence[Endpoint]]:
        # With the stream's client ID, a probe that is overtaken by a renewal would restore the old token.
        headers = tuple(
            (name, new_client_id() if name == CLIENT_HEADER else value) for name, value in route.headers
        )
        return self.calls.endpoint(address, headers), PooledFailover(self.calls, headers).endpoints

    def assign(self) -> HealthyNode:
        """Returns the node for a new stream."""
        return self._healthy[next(self._opened) // STREAMS_PER_TURN % len(self._healthy)]

    async def is_serving(self) -> bool:
        """Returns whether any node is serving. It asks the others only if the current one is not."""
        current, *others = self.current.endpoints
        return bool(await health_of(current)) or any(await asyncio.gather(*map(health_of, others)))

    def interrupt_streams(self) -> None:
        """Calls `on_outage`, because nodes that hang end no stream."""
        for interrupt in list(self.on_outage):
            interrupt()

    async def close(self) -> None:
        """Closes all connections."""
        if self._following is not None:
            self._following.cancel()
            await asyncio.wait((self._following,))
        await self.leader.close()
        await self.streams.close()
        await self.media.close()
        await self.calls.close()


class _LeaderCache:
    """The leader's address. The gateway has no permissions, so a lookup uses the token of a caller."""

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._target = Target("")
        self._found_s = -math.inf
        self._is_forgotten = False
        self._lookup: asyncio.Task[Target | KvraftError] | None = None

    @property
    def is_unreachable(self) -> bool:
        """Whether a recent lookup has found a leader that only its followers reach."""
        return self._target.is_relay and asyncio.get_running_loop().time() - self._found_s < RELAY_S

    async def find(self, headers: Headers) -> Target:
        """Raises Unavailable without a leader, or the error for the caller's token."""
        age_s = asyncio.get_running_loop().time() - self._found_s
        if not self._is_forgotten and (age_s < LEADER_S or self.is_unreachable):
            # A lookup waits for an unreachable leader, so it runs in the background.
            if age_s >= RECHECK_S and (self._lookup is None or self._lookup.done()):
                self._lookup = asyncio.create_task(self._look_up(headers))
            return self._target
        if self._lookup is None or self._lookup.done():
            self._lookup = asyncio.create_task(self._look_up(headers))
            found = await asyncio.shield(self._lookup)
        else:
            found = await asyncio.shield(self._lookup)
            if isinstance(found, KvraftError) and is_rejection(found):  # another caller's token was refused
                found = await self._look_up(headers)
        if isinstance(found, KvraftError):
            raise copy.copy(found)
        return found

    async def _look_up(self, headers: Headers) -> Target | KvraftError:
        leader = LeaderTracker(PooledFailover(self._pool, headers), verifies=True)
        try:
            found = await leader.find()
        except KvraftError as error:
            return error
        finally:
            await leader.close()
        if found.is_relay and not self._target.is_relay:
            _log.warning("the leader is unreachable; relaying through a follower", follower=found.address)
        elif self._target.is_relay and not found.is_relay:
            _log.info("the leader is reachable again", leader=found.address)
        self._target, self._is_forgotten = Target(found.address, found.is_relay), False
        self._found_s = asyncio.get_running_loop().time()
        return self._target

    def forget(self, address: str) -> None:
        """Notes that a node has failed or is no longer the leader."""
        if address == self._target.address:
            self._is_forgotten = True

    async def close(self) -> None:
        """Cancels the lookup in progress."""
        if self._lookup is not None:
            self._lookup.cancel()
            await asyncio.wait((self._lookup,))


class LeaderRoute:
    """One caller's `Route` to the leader of a cell."""

    __slots__ = ("_has_workers", "_nodes", "headers")

    def __init__(self, nodes: Nodes, headers: Headers) -> None:
        self._nodes = nodes
        self.headers = headers
        """A stream replaces them when its token is renewed."""
        self._has_workers = False

    def note_request(self, request: ReceiveMessagesRequest) -> None:
        """Keeps a relayed stream at its follower if leaving would count as a failed delivery."""
        self._has_workers |= any(each.attach.fail_on_disconnect for each in request.commands)

    def endpoint_at(self, target: Target | Endpoint) -> Endpoint:
        """Returns an endpoint with the caller's current token."""
        return self._nodes.streams.endpoint(target.address, self.headers, is_relay=target.is_relay)

    async def find(self) -> Endpoint:
        """Returns the leader's endpoint. Raises KvraftError."""
        return self.endpoint_at(await self._nodes.leader.find(self.headers))

    def leave(self, endpoint: Endpoint) -> None:
        """Notes that the endpoint has failed."""
        self._nodes.leader.forget(endpoint.address)

    async def wait_for_successor(self, endpoint: Endpoint) -> None:
        """Waits until a stream should leave its node: that has stalled, another leads, or the leader no
        longer needs a relay."""
        has_stalled, used = asyncio.Event(), Target(endpoint.address, endpoint.is_relay)
        with self._nodes.on_stall(endpoint.address, self, has_stalled.set):
            while True:
                with suppress(TimeoutError):
                    async with asyncio.timeout(LEADER_CHECK_S):
                        await has_stalled.wait()
                    self.leave(endpoint)
                    return
                with suppress(KvraftError):
                    found = await self._nodes.leader.find(self.headers)
                    if found != used and not found.is_relay and not (used.is_relay and self._has_workers):
                        return


class NodeRoute:
    """One caller's `Route` to a healthy node. It holds no resources, and need not be closed."""

    __slots__ = ("_choose", "_healthy", "_nodes", "headers", "pool")

    def __init__(
        self, nodes: Nodes, pool: Pool, headers: Headers, choose: Callable[[], Nodes] | None = None
    ) -> None:
        """`choose` returns the cell for each attempt; without it, the route stays with `nodes`. The
        connections come from `pool`, whichever cell that is."""
        self._nodes = nodes
        self._healthy = nodes.assign()
        self._choose = choose
        self.pool = pool
        self.headers = headers

    async def find_address(self) -> str:
        """Returns the node's address. Raises Unavailable."""
        while self._choose is not None:
            if (nodes := self._choose()) is not self._nodes:
                self._nodes, self._healthy = nodes, nodes.assign()
            if self._healthy.is_cached:
                break
            finding = asyncio.create_task(self._healthy.find())
            try:
                while self._choose() is nodes:
                    await asyncio.wait((finding,), timeout=CHOOSE_S)
                    if finding.done():
                        return finding.result()
            finally:
                finding.cancel()
        return await self._healthy.find()

    def forget(self, address: str) -> None:
        """Notes that the node at an address has failed."""
        self._healthy.forget(address)

    async def find(self) -> Endpoint:
        """Returns the node's endpoint. Raises Unavailable."""
        return self.pool.endpoint(await self.find_address(), self.headers)

    def leave(self, endpoint: Endpoint) -> None:
        """Notes that the endpoint has failed."""
        self.forget(endpoint.address)

    @contextmanager
    def on_outage(self, interrupt: Callable[[], object]) -> Iterator[None]:
        """Calls `interrupt` if another cell takes over from the one that was just found."""
        callbacks = self._nodes.on_outage
        callbacks.add(interrupt)
        try:
            yield
        finally:
            callbacks.discard(interrupt)

    def on_stall(self, address: str, interrupt: Callable[[], object]) -> AbstractContextManager[None]:
        """Calls `interrupt` if the node that was just found stalls."""
        return self._nodes.on_stall(address, self, interrupt)

    def to_leader(self) -> LeaderRoute:
        """Returns the route to the leader of the same cell."""
        return self._nodes.to_leader(self.headers)

    def for_media(self) -> NodeRoute:
        """Returns the route to the same node for the content of a file."""
        route = copy.copy(self)
        route.pool = self._nodes.media
        return route

    @property
    def failover(self) -> Failover:
        """A new failover, which the stream need not keep or close."""
        return PooledFailover(self.pool, self.headers, self._healthy.failover)


class AnyCell(PooledFailover):
    """The failover of a unary call that any cell serves equally well. It outlasts the outage of one."""

    __slots__ = ("_route",)

    def __init__(self, choose: Callable[[], Nodes], headers: Headers) -> None:
        nodes = choose()
        super().__init__(nodes.calls, headers)
        self._route = NodeRoute(nodes, nodes.calls, headers, choose)

    async def find(self) -> Endpoint:
        return await self._route.find()

    def leave(self, endpoint: Endpoint) -> None:
        self._route.leave(endpoint)

    def pacing(self) -> Pacing:
        # At least two: a node that hangs must leave time for another cell.
        return Pacing(self.timeout_s, max(2, len(self._endpoints)), self.rng)
