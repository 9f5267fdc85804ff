"""A circuit breaker for the calls to another cell.

After a failed call the cell is probed in the background until it responds. Once it has been failing for
`PATIENCE_S`, calls fail without being sent, so they neither wait for a timeout nor have an unknown outcome.
An optional read, such as one entry of a list, waits only for `OPTIONAL_S`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Protocol, TypeVar

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest
from kvraft.machine.cells import directory
from kvraft.node.cells.host import RoutingHost
from kvraft.node.cells.links import Links
from kvraft.node.cells.retry import PATIENCE_S, CellDownError, Retries

T = TypeVar("T")
PROBE_INTERVAL_S = 0.1
OPTIONAL_S = 0.8
"""How long an optional read waits for its cell."""


class _Caller(RoutingHost, Protocol):
    links: Links


class Breaker:
    """The breakers of one node, one for each other cell."""

    def __init__(self, cells: _Caller) -> None:
        self._cells = cells
        self._probed: set[int] = set()
        self._overdue: dict[int, asyncio.Task[None]] = {}
        """By cell, the last optional read that ran out of time."""

    async def call(self, cell_id: int, attempt: Callable[[], Awaitable[T]]) -> T:
        """Makes one call through `Cells.links`, unless the cell is down. Raises RequestError."""
        if cell_id in self._probed and (down_s := self._failing_s(cell_id)) >= PATIENCE_S:
            cause = f"cell {cell_id} has been unavailable for {down_s:.0f} s"
            error = CellDownError(Reason.NO_LEADER, str(RequestError.of(Reason.NO_LEADER, cause)))
            error.down_s = down_s
            raise error
        try:
            return await attempt()
        except RequestError:
            if cell_id not in self._probed and self._needs_probe(cell_id):
                self._probed.add(cell_id)
                self._cells.spawn(self._probe(cell_id))
            raise

    async def optional(self, cell_id: int, attempt: Callable[[], Awaitable[T]]) -> T | None:
        """Implements `Host.optional`."""
        if (left_s := self.optional_wait_s(cell_id)) <= 0:
            return None
        results: list[T] = []

        async def read() -> None:
            with suppress(RequestError):
                results.append(await Retries(self._cells, left_s).run(attempt))

        # It is never cancelled: only a call that reaches its deadline shows that a node hangs.
        task = self._cells.spawn(read())
        if not (await asyncio.wait((task,), timeout=left_s))[0]:
            self._overdue[cell_id] = task
        if not results and self._cells.has_stopped and (refusal := self._cells.node_refusal) is not None:
            raise refusal
        return results[0] if results else None

    def optional_wait_s(self, cell_id: int) -> float:
        """Returns how long an optional read may wait: 0 for a cell that is known to be failing."""
        if cell_id in self._overdue and not self._overdue[cell_id].done():
            return 0.0
        return max(0.0, OPTIONAL_S - self._failing_s(cell_id)) if cell_id in self._probed else OPTIONAL_S

    def _failing_s(self, cell_id: int) -> float:
        since_s = self._cells.links.failing_since_s(cell_id)
        return 0.0 if since_s is None else self._cells.now_s() - since_s

    def _needs_probe(self, cell_id: int) -> bool:
        """Returns whether a cell is still failing and still in the cluster."""
        cells = self._cells
        return (
            not cells.has_stopped  # first: a node that has stopped has no state to read
            and cells.links.failing_since_s(cell_id) is not None
            and any(cell.cell_id == cell_id for cell in directory.live_cells(cells.shard_map()))
        )

    async def _probe(self, cell_id: int) -> None:
        """Calls a failing cell until it responds. An open breaker lets no other call through that could close
        it."""
        try:
            await asyncio.sleep(PROBE_INTERVAL_S)
            while self._needs_probe(cell_id):
                with suppress(RequestError):
                    await self._cells.links.read_rows(cell_id, ReadRowsRequest())
                await asyncio.sleep(PROBE_INTERVAL_S)
        finally:
            self._probed.discard(cell_id)
