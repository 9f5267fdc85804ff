"""Proposes the sends of different callers in another cell together, while `frames` cannot.

Each has its own principal, so they cannot share a list. A cell has one call in flight: the busier it is, the
larger the calls are.

A call returns all of its results together, and one of its sends may wait in the other cell's backlog until
its deadline. Only sends with similar timeouts therefore share a call, and a slow call does not hold back
the next.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Callable

from kvraft.internal.v1.cell_peer_pb2 import ProposeAllRequest
from kvraft.machine import shards
from kvraft.node.cells.frames import OnResult
from kvraft.node.cells.host import Proposed, RoutingHost
from kvraft.node.cells.parts import Part
from kvraft.node.writes.overload import patience
from kvraft.node.writes.waiter import Requester, timeout_ms_of

COMMANDS_MAX = 1_000
"""In one call."""
SLOW_S = 0.1
"""How long sends wait for the call in flight, if the link has room for another."""

_Queue = deque[tuple[Part, tuple[str, ...], Requester | None, OnResult]]
_Key = tuple[int, int]
"""A cell's ID, and the `patience` of the sends."""


class Forwarder:
    """The calls of one node."""

    def __init__(self, host: RoutingHost, now_ms: Callable[[], int]) -> None:
        self._host, self._now_ms = host, now_ms
        self._queues: dict[_Key, _Queue] = {}
        """The sends that wait for a call in flight."""
        self._bytes_in_flight = Counter[int]()
        """By cell."""

    def add(
        self,
        cell_id: int,
        part: Part,
        traces: tuple[str, ...],
        requester: Requester | None,
        on_result: OnResult,
    ) -> None:
        """Queues one attempt of a send for the next call to its cell."""
        key = cell_id, patience(timeout_ms_of(requester, self._now_ms()))
        if key not in self._queues:
            self._queues[key] = queue = _Queue()
            self._host.spawn(self._forward(key, queue))
        self._queues[key].append((part, traces, requester, on_result))

    def _pass_slow_call(self, key: _Key) -> None:
        """Moves the waiting sends to a new queue, so that the task of the slow call ends with it."""
        cell_id, _ = key
        if self._bytes_in_flight[cell_id] < self._host.batch_limit(cell_id).size_bytes // 2:
            queue = self._queues.pop(key)
            while queue:
                self.add(cell_id, *queue.popleft())

    async def _forward(self, key: _Key, queue: _Queue) -> None:
        """Makes one call at a time until the queue is empty. Sends that arrive meanwhile form the next."""
        host, (cell_id, _) = self._host, key
        while queue:
            request, callbacks, size_bytes = ProposeAllRequest(), list[OnResult](), 0
            add, bytes_max = request.proposals.add, host.batch_limit(cell_id).size_bytes
            while queue and len(callbacks) < COMMANDS_MAX and size_bytes < bytes_max:
                part, traces, requester, on_result = queue.popleft()
                callbacks.append(on_result)
                size_bytes += len(part.encoded)
                add(
                    command=part.encoded + part.foreign,
                    grows_state=True,
                    trace_parents=traces or None,
                    source=part.shard,
                    destination=shards.of_owner(part.sender_id),
                    timeout_ms=timeout_ms_of(requester, self._now_ms()),
                )
            host.proxied["write"] += len(callbacks)
            started_s = host.now_s()
            timer = asyncio.get_running_loop().call_later(SLOW_S, self._pass_slow_call, key)
            self._bytes_in_flight[cell_id] += size_bytes
            try:
                results = await host.propose_all(cell_id, request)
            except Exception as error:  # noqa: BLE001 - fails these writes only
                results = [Proposed(host.report(error), None)] * len(callbacks)
            finally:
                timer.cancel()
                self._bytes_in_flight[cell_id] -= size_bytes
            for on_result, result in zip(callbacks, results, strict=True):
                on_result(result, started_s)
        if self._queues.get(key) is queue:
            del self._queues[key]
