"""Assigns each device to the stream of its user's cell, and expires what waits too long for a leader."""

from __future__ import annotations

import asyncio
import math
import secrets
import time
from collections.abc import Callable

import structlog

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.gateway.multiplexing import failures
from kvraft.gateway.multiplexing.cell_stream import CellStream
from kvraft.gateway.multiplexing.handle import METHOD, Handle, PendingCall
from kvraft.gateway.open_streams import OpenStreams
from kvraft.gateway.slots import Slots
from kvraft.process.tasks import cancel_and_wait
from kvraft.proxy.backend import Backend
from kvraft.proxy.pool import headers_for
from kvraft.proxy.problems import Overloaded
from kvraft.proxy.routing import Nodes

OUTAGE_S = 30.0
"""How long an established connection stays open without a leader."""
DETACHED_S = 3.0
"""A device without a leader is reported after this time, which exceeds an ordinary election."""
LOG_INTERVAL_S = 30.0
RELOCATION_S = (0.1, 1.0)
"""The bounds of the backoff while a shard is moving, or a leader refuses devices."""
HOLD_S = 0.5
_TICK_S = 0.25
_KEY_BYTES = 32

_log = structlog.get_logger(__name__)


class Multiplexer:
    """All devices of one gateway process."""

    def __init__(self, backend: Backend, streams: OpenStreams, slots: Slots) -> None:
        self._backend = backend
        self._open_streams = streams
        self._slots = slots
        self.key = secrets.token_bytes(_KEY_BYTES)
        self.calls: dict[PendingCall, None] = {}
        """Those that fail at their deadline."""
        self.detached: dict[Handle, float] = {}
        """The connections whose handle is not open, and since when."""
        self._cells: dict[Nodes, CellStream] = {}
        self._displaced: dict[Handle, None] = {}
        """Those that wait for a newer shard map."""
        self._relocation: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self.tick_due_s = math.inf
        """When the timer is due. While it is overdue, this process has stalled and reads no frames."""
        self.caught_up_s = 0.0
        """When the frames from the last stall will have been read (`Connection._arrival_s`)."""
        self._log_due_s = 0.0
        self.timeouts = 0
        """The connections that were closed for lack of a leader."""

    @property
    def timeout_s(self) -> float:
        return self._backend.timeout_s

    @property
    def wait_s(self) -> float:
        """How long a call may wait in a queue. It is the same for all, so that they stay in order."""
        return self._slots.wait_s(self.timeout_s)

    @property
    def detached_devices(self) -> int:
        """The number of devices that have waited `DETACHED_S` for a leader."""
        now_s = time.monotonic()
        return sum(now_s - since_s >= DETACHED_S for since_s in self.detached.values())

    def add(self, connection: Handle) -> None:
        """Takes a connection whose hello has arrived."""
        self.detached[connection] = time.monotonic()
        if self._timer is None:
            self._schedule_tick()
        self._cell_of(connection).add(connection)

    def remove(self, connection: Handle, *, is_broken: bool) -> None:
        """Drops a connection that has ended. If this gateway stops, the session stays for the next one."""
        if connection.cell is not None:
            connection.cell.remove(connection, is_broken=is_broken, closes=not self._open_streams.is_stopping)
        self.detached.pop(connection, None)
        self._displaced.pop(connection, None)
        for call in connection.calls.values():
            self.calls.pop(call, None)
        connection.calls.clear()

    def _cell_of(self, connection: Handle) -> CellStream:
        headers = headers_for(connection.token, "devices")
        nodes = self._backend.cells.nodes_of_user(connection.user_id, headers)
        if nodes not in self._cells:
            self._cells[nodes] = CellStream(self, nodes)
        return self._cells[nodes]

    def refuse(self, token: str, retry_after_s: float, fail: Callable[[Exception], None]) -> None:
        """Reports a refusal of admission control. A device that has not waited for its last retry delay
        hears of it later, so that it cannot keep this process busy with refusals."""
        is_early = self._slots.is_early(token, METHOD)
        error = Overloaded(self._slots.note_refusal(token, METHOD, retry_after_s))
        if is_early:
            asyncio.get_running_loop().call_later(HOLD_S, fail, error)
        else:
            fail(error)

    def relocate(self, connection: Handle) -> None:
        """Opens a connection's handle again, after a refresh of the shard map."""
        if connection.cell is not None:
            connection.cell.remove(connection, closes=False)
        self._displaced[connection] = None
        if self._relocation is None:
            self._relocation = asyncio.create_task(self._place_displaced())

    async def _place_displaced(self) -> None:
        try:
            while self._displaced:
                await self._backend.cells.refresh(headers_for(next(reversed(self._displaced)).token))
                displaced, self._displaced = self._displaced, {}
                for connection in displaced:
                    self._cell_of(connection).add(connection)
                now_s = time.monotonic()
                waited_s = min((now_s - self.detached.get(each, now_s) for each in displaced), default=0)
                await asyncio.sleep(min(max(RELOCATION_S[0], waited_s / 4), RELOCATION_S[1]))
        finally:
            self._relocation = None

    async def reconsider(self, cell: CellStream) -> None:
        """Moves the connections of an unreachable cell whose users another cell serves by now."""
        if (connection := cell.lookup_connection()) is not None:
            await self._backend.cells.refresh(headers_for(connection.token))
        for connection in list(cell.connections.values()):
            if (owner := self._cell_of(connection)) is not cell:
                cell.remove(connection, closes=False)
                owner.add(connection)

    def _schedule_tick(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(_TICK_S, self._tick)
        self.tick_due_s = time.monotonic() + _TICK_S

    def _tick(self) -> None:
        now_s, timeout_s = time.monotonic(), self.timeout_s
        self.caught_up_s = max(self.caught_up_s, now_s + min(now_s - self.tick_due_s, timeout_s))
        for call in list(self.calls):
            if now_s >= call.deadline_s:
                call.fail(_timeout_of(call))
        if now_s >= self._log_due_s and (devices := self.detached_devices):
            self._log_due_s = now_s + LOG_INTERVAL_S
            nodes = {
                address
                for each in self._cells.values()
                if not self.detached.keys().isdisjoint(each.connections.values())
                for address in each.nodes.calls.addresses
            }
            _log.warning(
                "devices are detached from their leader", devices=devices, nodes=",".join(sorted(nodes))
            )
        for connection, since_s in list(self.detached.items()):
            if now_s - since_s >= (timeout_s if connection.is_new else OUTAGE_S):
                self.timeouts += not connection.has_ended
                reason = Reason.SHARD_MOVED if connection.is_misplaced else Reason.NO_LEADER
                connection.end(
                    RequestError.of(reason, "the gateway cannot reach the leader of the user's cell")
                )
        for cell in self._cells.values():
            cell.release_slow(now_s)
        if self.detached or any(cell.connections for cell in self._cells.values()):
            self._schedule_tick()
        else:
            self._timer, self.tick_due_s = None, math.inf

    async def close(self) -> None:
        """Ends the streams."""
        if self._timer is not None:
            self._timer.cancel()
        await cancel_and_wait(self._relocation, *(cell.task for cell in self._cells.values()))


def _timeout_of(call: PendingCall) -> RequestError:
    """Returns the error of a call that has reached its deadline."""
    if call.may_be_applied:
        return RequestError.of(Reason.OUTCOME_UNKNOWN, "the cluster did not respond in time")
    if call.is_sent or not call.connection.is_open:
        return RequestError.of(Reason.NO_LEADER, "the cluster did not respond in time")
    return failures.waited_too_long()
