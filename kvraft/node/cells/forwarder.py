"""Proposes the sends of different callers in another cell together, while `frames` cannot.

Each has its own principal, so they cannot share a list. A cell has one call in flight: the busier it is, the
larger the calls are.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from kvraft.internal.v1.cell_peer_pb2 import ProposeAllRequest
from kvraft.machine import shards
from kvraft.node.cells.frames import OnResult
from kvraft.node.cells.host import Proposed, RoutingHost
from kvraft.node.cells.parts import Part
from kvraft.node.writes.waiter import Requester, timeout_ms_of

COMMANDS_MAX = 1_000
"""In one call."""


class Forwarder:
    """The calls of one node."""

    def __init__(self, host: RoutingHost, now_ms: Callable[[], int]) -> None:
        self._host, self._now_ms = host, now_ms
        self._queues: dict[int, deque[tuple[Part, tuple[str, ...], Requester | None, OnResult]]] = {}
        """The waiting sends, for each cell that has a call in flight."""

    def add(
        self,
        cell_id: int,
        part: Part,
        traces: tuple[str, ...],
        requester: Requester | None,
        on_result: OnResult,
    ) -> None:
        """Queues one attempt of a send for the next call to its cell."""
        if cell_id not in self._queues:
            self._queues[cell_id] = deque()
            self._host.spawn(self._forward(cell_id))
        self._queues[cell_id].append((part, traces, requester, on_result))

    async def _forward(self, cell_id: int) -> None:
        """Makes one call at a time until the cell's queue is empty. Sends that arrive meanwhile form the next
        one."""
        host, queue = self._host, self._queues[cell_id]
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
            try:
                results = await host.propose_all(cell_id, request)
            except Exception as error:  # noqa: BLE001 - fails these writes only
                results = [Proposed(host.report(error), None)] * len(callbacks)
            for on_result, result in zip(callbacks, results, strict=True):
                on_result(result, started_s)
        del self._queues[cell_id]
