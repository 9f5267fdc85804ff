"""The route to one cell: its own nodes if they respond, otherwise the configured endpoints.

Each route has its own stream, so an unavailable cell delays no other, even behind a load balancer. Addresses
from the shard map are used only after a probe has shown that they belong to the cell.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from google.protobuf.message import Message

from kvraft.client.errors import KvraftError
from kvraft.client.wire.attempts import Attempts
from kvraft.client.wire.background import BackgroundTask
from kvraft.client.wire.batch_stream import BatchStream
from kvraft.client.wire.batches import Batch, ReadCall, WriteCall
from kvraft.client.wire.cell_map import PROBE_TIMEOUT_S, fetch_map
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import LeaderTracker
from kvraft.client.wire.method import Method, ResponseT
from kvraft.client.wire.pacing import Pacing
from kvraft.client.wire.registration import Registration
from kvraft.v1 import cell_pb2

PROBE_MIN_S = 0.2
PROBE_MAX_S = 30.0
"""Bounds of the interval between probes. It doubles while some node does not respond."""
LEADERLESS_S = 3.0
"""Nodes without a leader for this long may be a partitioned minority, and are no longer used."""


class _Nodes(Failover):
    """A fixed set of endpoints of a route, with their leader."""

    __slots__ = ("_on_failure", "leader")

    def __init__(self, base: Failover, endpoints: Sequence[Endpoint], on_failure: Callable[[], None]) -> None:
        self._derive(base, endpoints)
        self._on_failure = on_failure
        self.leader = LeaderTracker(self)

    def leave(self, endpoint: Endpoint) -> None:
        if self.uses(endpoint):
            self._on_failure()
        super().leave(endpoint)


class _CellStream(BatchStream):
    """A batch stream whose endpoints can be replaced. Batches in flight keep their request IDs."""

    def __init__(
        self, nodes: _Nodes, configured: Failover, base: BatchStream, on_timeout: Callable[[], None]
    ) -> None:
        """`configured` has the client's own endpoints, and `base` is its stream to them."""
        super().__init__(nodes, nodes.leader, registers=base.registers, keyed=base.is_keyed)
        # Its own client ID: one stalled batch holds back the acknowledgement of all later sequence numbers.
        self._registration = Registration(configured, lambda _: None)
        self._wants_registration = base.registers
        self._on_timeout = on_timeout
        self._nodes = nodes
        self._is_streaming = False

    def redirect(self, nodes: _Nodes) -> None:
        """Continues at other endpoints once the writes in flight are answered. If their node is silent,
        it continues as soon as that leaves no write in doubt."""
        self._nodes = nodes
        if not self._is_streaming:
            self._failover, self._leader = nodes, nodes.leader
            return
        is_stuck = self._is_silent(asyncio.get_running_loop().time()) and not self._has_unrepeatable()
        if self._stream is not None and (is_stuck or self._is_drained()):
            self._stream.cancel()

    def _is_silent(self, now_s: float) -> bool:
        return self._silent_since_s is not None and now_s - self._silent_since_s > PROBE_TIMEOUT_S

    def _has_better_endpoint(self) -> bool:
        return self._failover is not self._nodes or super()._has_better_endpoint()

    async def _run_stream(self, endpoint: Endpoint) -> None:
        self._is_streaming = True
        try:
            await super()._run_stream(endpoint)
        finally:
            self._is_streaming = False
            self.redirect(self._nodes)

    def _expire(self, call: WriteCall | ReadCall) -> None:
        super()._expire(call)
        self._on_timeout()

    def _check(self, now_s: float) -> bool:
        if self._is_silent(now_s):
            self._on_timeout()  # the cell may hang, and its shards may have moved since the last map
        if self._failover is not self._nodes:
            self.redirect(self._nodes)
        return super()._check(now_s)

    def _next_batch(self) -> Batch | None:
        if self._wants_registration:
            # Cell 0 registers clients. Idempotency keys keep this cell usable while it is unavailable.
            self.registers = self._registration.client_id is not None
            self.is_keyed = not self.registers
            if self.is_keyed and self.writes:
                self._registration.register()
        return super()._next_batch()


class CellRoute:
    """The connections of a client to one cell."""

    def __init__(
        self,
        cell_id: int,
        configured: Failover,
        stream: BatchStream,
        accepts: Callable[[int, cell_pb2.GetShardMapResponse], bool],
    ) -> None:
        """`stream` supplies the client's options. `accepts` decides whether a probe reached this cell."""
        self.cell_id = cell_id
        self._configured = configured
        self._accepts = accepts
        self._time = asyncio.get_running_loop().time
        self._addresses: tuple[str, ...] = ()
        self._endpoints: dict[str, Endpoint] = {}
        self._nodes = _Nodes(configured, configured.endpoints, self.suspect)
        self._known: dict[tuple[str, ...], _Nodes] = {(): self._nodes}
        """By their direct addresses; the configured endpoints have none."""
        self._probing = BackgroundTask("kvraft-probe-cell", self._probe, lambda _: self._probed.set())
        self._probed = asyncio.Event()
        self._last_probe_s = self._due_s = float("-inf")
        self._interval_s = PROBE_MIN_S
        self._leaderless_since_s: float | None = None
        self._is_closed = False
        self.stream = _CellStream(self._nodes, configured, stream, self.suspect)
        self.stream.cell_id = cell_id

    @property
    def leader(self) -> LeaderTracker:
        """The leader of the endpoints in use. It is another object after they have changed."""
        return self._nodes.leader

    def set_addresses(self, addresses: tuple[str, ...]) -> None:
        """Takes the cell's client addresses from the map."""
        if addresses != self._addresses:
            self._addresses, self._interval_s, self._due_s = addresses, PROBE_MIN_S, float("-inf")

    def check_if_due(self) -> None:
        """Probes the cell's nodes in the background if that is due."""
        if self._time() >= self._due_s and not self._is_closed:
            self._probing.want()

    async def wait_for_probe(self) -> None:
        """Waits for the first probe, which takes at most `PROBE_TIMEOUT_S`."""
        if self._probing.is_running:
            await self._probed.wait()

    async def call(self, method: Method[ResponseT], request: Message, timeout_s: float) -> ResponseT:
        """Sends a request until it is answered. Raises KvraftError."""
        near = self._nodes.near
        if near is not None and (response := await near.read(method, request, timeout_s)) is not None:
            return response
        # At least two: a node that hangs must leave time for the fallback.
        count = max(len(self._nodes.addresses), 1 if self._nodes is self._known[()] else 2)
        attempts = Attempts(
            self, lambda: Pacing(timeout_s, count, self._configured.rng), repeatable=method.is_repeatable
        )
        return await attempts.call(method, request)

    async def find(self) -> Endpoint:
        """Returns the endpoint for the next attempt."""
        return self._nodes.endpoint

    def leave(self, endpoint: Endpoint) -> None:
        """Notes that an attempt has failed."""
        self._nodes.leave(endpoint)

    async def close(self) -> None:
        """Fails the writes in flight and disconnects."""
        self._is_closed = True
        await self._probing.stop()
        self._probed.set()
        await self.stream.close()
        for nodes in self._known.values():
            await nodes.leader.close()
        for endpoint in self._endpoints.values():
            await endpoint.close()

    def suspect(self) -> None:
        """Probes the cell's nodes soon, because a request has failed."""
        self._due_s = min(self._due_s, self._last_probe_s + PROBE_MIN_S)
        self.check_if_due()

    async def _probe(self) -> None:
        addresses = self._addresses
        for address in addresses:
            self._endpoints.setdefault(address, Endpoint(address, self._configured.links))
        responses = await asyncio.gather(*(fetch_map(self._endpoints[address]) for address in addresses))
        reached = {
            address: response.header
            for address, response in zip(addresses, responses, strict=True)
            if not isinstance(response, KvraftError) and self._accepts(self.cell_id, response)
        }
        now_s = self._last_probe_s = self._time()
        if not reached or any(header.leader_id for header in reached.values()):
            self._leaderless_since_s = None
        elif self._leaderless_since_s is None:
            self._leaderless_since_s = now_s
        elif now_s - self._leaderless_since_s >= LEADERLESS_S:
            reached = {}
        leader = next((each for each, header in reached.items() if header.leader_id == header.member_id), "")
        self._switch(tuple(reached), leader)
        is_complete = len(reached) == len(addresses)
        if addresses == self._addresses:
            self._due_s = now_s + (PROBE_MAX_S if is_complete else self._interval_s)
            self._interval_s = PROBE_MIN_S if is_complete else min(PROBE_MAX_S, 2 * self._interval_s)

    def _switch(self, addresses: tuple[str, ...], leader: str) -> None:
        nodes = self._known.get(addresses)
        if nodes is None:
            endpoints = [self._endpoints[address] for address in addresses]
            nodes = self._known[addresses] = _Nodes(self._configured, endpoints, self.suspect)
        if nodes is not self._nodes:
            if leader:
                nodes.use(self._endpoints[leader])
            self._nodes = nodes
            self.stream.redirect(nodes)
