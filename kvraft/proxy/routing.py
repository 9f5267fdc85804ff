"""Chooses a node within a cell. All callers share what is known about the leader and about healthy nodes, so
the cost of discovery does not grow with their number. Each caller gets a route that adds its token.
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

from kvraft.api.authorization import CLIENT_HEADER
from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError, Unavailable
from kvraft.client.wire.attempts import Attempts
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.level import LevelCheck
from kvraft.client.wire.pacing import Pacing
from kvraft.client.wire.stalls import monitored
from kvraft.client.wire.token import Headers
from kvraft.process.tasks import cancel_and_wait
from kvraft.proxy.health import INTERVAL_S_MIN, HealthMonitor
from kvraft.proxy.leader import LeaderCache, Target
from kvraft.proxy.pool import Pool, PooledFailover, headers_for, new_client_id
from kvraft.tls.files import TlsFiles
from kvraft.v1.common_pb2 import ResponseHeader
from kvraft.v1.message_pb2 import ReceiveMessagesRequest

FOLLOW_S = 5.0
"""The minimum time between two attempts to move end users' calls to the leader."""
WAIT_SHARE = 0.9
"""The share of a call's remaining time that it waits for a node. The rest is for its attempt."""
STREAMS_PER_TURN = 500
"""Consecutive streams that go to one node before the next node takes its turn."""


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
        self.leader = LeaderCache(self.calls)
        self.level = LevelCheck()
        count = len(self.calls.addresses)
        self.health = HealthMonitor(self.calls, self.current)
        self._turns = [PooledFailover(self.calls, headers_for("")) for _ in range(count)]
        for index, turn in enumerate(self._turns):
            turn.start_at((index + 1) % count)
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
                    if target == Target(endpoint.address) and await self.health.passes_check(target.address):
                        self.current.use(endpoint)
        finally:
            self._follow_due_s = time.monotonic() + FOLLOW_S

    def on_stall(
        self, address: str, route: LeaderRoute | NodeRoute, interrupt: Callable[[], object]
    ) -> AbstractContextManager[None]:
        """Calls `interrupt` if the node of a stream stalls."""
        return monitored(self.streams, address, partial(self._probed, address, route), interrupt)

    def _probed(self, address: str, route: LeaderRoute | NodeRoute) -> tuple[Endpoint, Sequence[Endpoint]]:
        headers = _probe_headers(route)
        return self.calls.endpoint(address, headers), PooledFailover(self.calls, headers).endpoints

    def assign(self) -> Failover:
        """Returns the failover that tracks the node for a new stream."""
        return self._turns[next(self._opened) // STREAMS_PER_TURN % len(self._turns)]

    def interrupt_streams(self) -> None:
        """Calls `on_outage`, because nodes that hang end no stream."""
        for interrupt in list(self.on_outage):
            interrupt()

    async def close(self) -> None:
        """Closes all connections."""
        await cancel_and_wait(self._following)
        await self.health.close()
        await self.leader.close()
        await self.streams.close()
        await self.media.close()
        await self.calls.close()


def _probe_headers(route: LeaderRoute | NodeRoute) -> Headers:
    """With the stream's client ID, a probe that is overtaken by a renewal would restore the old token."""
    return tuple((name, new_client_id() if name == CLIENT_HEADER else value) for name, value in route.headers)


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

    async def find(self, timeout_s: float | None = None) -> Endpoint:
        """Returns the leader's endpoint. Raises KvraftError."""
        return self.endpoint_at(await self._nodes.leader.find(self.headers, timeout_s))

    def leave(self, endpoint: Endpoint) -> None:
        """Notes that the endpoint has failed."""
        self._nodes.leader.forget(endpoint.address)

    async def wait_for_successor(self, endpoint: Endpoint) -> None:
        """Waits until a stream should leave its node: the node has stalled, or the leader can be reached
        directly by another route. A relayed stream of workers stays until a stall (`note_request`)."""
        should_leave, used = asyncio.Event(), Target(endpoint.address, endpoint.is_relay)

        def on_stall() -> None:
            self.leave(endpoint)
            should_leave.set()

        def on_found(found: Target) -> None:
            is_pinned = used.is_relay and self._has_workers  # leaving would count as a failed delivery
            if is_pinned or found.is_relay:  # a relay is no better than the current route
                return
            if found != used:
                should_leave.set()

        with (
            self._nodes.on_stall(endpoint.address, self, on_stall),
            self._nodes.leader.watched(on_found, partial(_probe_headers, self)),
        ):
            await should_leave.wait()


class NodeRoute:
    """One caller's `Route` to a healthy node. It holds no resources, and need not be closed."""

    __slots__ = ("_choose", "_nodes", "_turn", "headers", "pool")

    def __init__(
        self, nodes: Nodes, pool: Pool, headers: Headers, choose: Callable[[], Nodes] | None = None
    ) -> None:
        """`choose` returns the cell for each attempt; without it, the route stays with `nodes`. The
        connections come from `pool`, whichever cell that is."""
        self._nodes = nodes
        self._turn = nodes.assign()
        self._choose = choose
        self.pool = pool
        self.headers = headers

    def _select(self) -> str | None:
        if self._choose is not None and (nodes := self._choose()) is not self._nodes:
            self._nodes, self._turn = nodes, nodes.assign()
        return self._nodes.health.select(self._turn)

    async def find_address(self, timeout_s: float | None = None, *, fails_fast: bool = False) -> str:
        """Returns the node's address. Raises Unavailable after the timeout, by default the gateway's, or with
        `fails_fast` once all nodes have refused."""
        if (address := self._select()) is not None:
            return address
        since_s = asyncio.get_running_loop().time() - INTERVAL_S_MIN
        with suppress(TimeoutError):
            async with asyncio.timeout(self.pool.timeout_s if timeout_s is None else timeout_s):
                while not (fails_fast and self._nodes.health.has_refused(since_s)):
                    await HealthMonitor.wait(self._nodes.health, wants_failures=fails_fast)
                    if (address := self._select()) is not None:
                        return address
        raise Unavailable("no node is reachable", reason=Reason.CONNECT_FAILED.name)

    def forget(self, address: str) -> None:
        """Notes that the node at an address has failed."""
        if address == self._turn.endpoint.address:
            self._turn.leave(self._turn.endpoint)
            self._nodes.health.forget(address)

    async def find(self, timeout_s: float | None = None) -> Endpoint:
        """Returns the node's endpoint. Raises Unavailable."""
        return self.pool.endpoint(await self.find_address(timeout_s), self.headers)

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
        return PooledFailover(self.pool, self.headers, self._turn)


class _TimedRoute:
    __slots__ = ("_new_pacing", "_pacing", "_route")

    def __init__(self, route: LeaderRoute | NodeRoute, new_pacing: Callable[[], Pacing]) -> None:
        self._route = route
        self._new_pacing = new_pacing

    def pacing(self) -> Pacing:
        self._pacing = self._new_pacing()
        return self._pacing

    async def find(self) -> Endpoint:
        return await self._route.find(self._pacing.left_s * WAIT_SHARE)

    def leave(self, endpoint: Endpoint) -> None:
        self._route.leave(endpoint)


def attempts_on(route: LeaderRoute | NodeRoute, failover: Failover, *, repeatable: bool = True) -> Attempts:
    """Returns the attempts of a call. The timeout of `failover` also bounds their waits for the route."""
    timed = _TimedRoute(route, failover.pacing)
    return Attempts(timed, timed.pacing, repeatable=repeatable)


class AnyCell(PooledFailover):
    """The failover of a unary call that any cell serves equally well. It outlasts the outage of one."""

    __slots__ = ("_route",)

    def __init__(self, choose: Callable[[], Nodes], headers: Headers) -> None:
        nodes = choose()
        super().__init__(nodes.calls, headers)
        self._route = NodeRoute(nodes, nodes.calls, headers, choose)

    def attempts(self, *, repeatable: bool = True) -> Attempts:
        return attempts_on(self._route, self, repeatable=repeatable)

    def pacing(self) -> Pacing:
        # At least two: a node that hangs must leave time for another cell.
        return Pacing(self.timeout_s, max(2, len(self._endpoints)), self.rng)
