"""Probes nodes of other cells: those with a slow call or quiet tunnels, and those that are unreachable.

A probe is a linearizable read, so a node that hangs, has lost its peers or applies nothing fails it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import grpc.aio
import structlog

from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import CellEnvelope, CellReply, ReadRowsRequest
from kvraft.machine import shards
from kvraft.machine.cells import directory
from kvraft.node.cells.cells import Cells
from kvraft.peers.cell_deadlines import Liveness
from kvraft.peers.cell_route import Route
from kvraft.peers.cell_tunnel import TunnelPool

TIMEOUT_S = 5.0
QUIET_S = 1.0
"""The interval of the probes for tunnels without traffic."""
BACKOFF_S_MIN, BACKOFF_S_MAX = 0.1, 2.0
STEADY_S = 30.0
"""How long the direct route must work before relayed streams are interrupted, so that they return to it."""
_KEYS = [shards.MAP + bytes(400)] * 4
"""Absent rows. They fill a packet in each direction, in case a path drops only large ones."""

_log = structlog.get_logger(__name__)


class Probes:
    """The probes that one node sends."""

    def __init__(
        self,
        cells: Cells,
        tunnels: TunnelPool,
        stub_for_calls: Callable[[str], Any],
        envelope: Callable[[int], CellEnvelope],
    ) -> None:
        self._cells, self._tunnels = cells, tunnels
        self._stub_for_calls, self._envelope = stub_for_calls, envelope
        self._liveness: dict[tuple[int, str, bool], Liveness] = {}
        self._watched: set[str] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_closed = False

    def liveness(self, route: Route, address: str, *, of_tunnels: bool = False) -> Liveness:
        """Calls are probed on the connection for tunnels and vice versa, so that a probe does not queue
        behind the transfer."""
        if (found := self._liveness.get(key := (route.cell_id, address, of_tunnels))) is None:
            stub = self._stub_for_calls if of_tunnels else self._tunnels.stub
            found = self._liveness[key] = Liveness(
                lambda own: self._spawn(self._check(route, address, stub, own))
            )
        return found

    async def _check(self, route: Route, address: str, stub: Callable[[str], Any], own: Liveness) -> None:
        if (reply := await self._probe(route, stub(address))) is None:
            self.note_unreachable(route, address)  # the caller may have given up before its deadline
        elif reply.error.reason in ("", Reason.SHARD_MOVED.name):  # the latter from a cell that is joining
            own.alive_s = asyncio.get_running_loop().time()

    def note_unreachable(self, route: Route, address: str) -> None:
        """Avoids a node until it responds to a probe."""
        if address in route.addresses and address not in route.unreachable:
            route.unreachable[address] = self._cells.now_s()
            route.avoid(address)
            self._spawn(self._await_return(route, address))

    async def _await_return(self, route: Route, address: str) -> None:
        try:
            while True:
                down_s = self._cells.now_s() - route.unreachable[address]
                await asyncio.sleep(min(max(down_s / 4, BACKOFF_S_MIN), BACKOFF_S_MAX))
                if not self._is_member(route, address):
                    return
                if (reply := await self._probe(route, self._stub_for_calls(address))) is not None:
                    break
                # Without other calls, this node would learn neither of an election nor of an outage.
                if address == route.leader and route.preferred:
                    self._learn(route, await self._probe(route, self._stub_for_calls(route.preferred)))
        finally:
            del route.unreachable[address]
        if not reply.HasField("error"):
            self._learn(route, reply)

    def _is_member(self, route: Route, address: str) -> bool:
        return (
            not self._cells.has_stopped  # first: a node that has stopped has no state to read
            and address in route.addresses
            and any(each.cell_id == route.cell_id for each in directory.live_cells(self._cells.shard_map()))
        )

    def _learn(self, route: Route, reply: CellReply | None) -> None:
        if reply is None or reply.HasField("error"):
            route.leader = ""
        else:
            route.failing_since_s, route.replied_s = None, self._cells.now_s()
            route.note_leader(reply.leader_address)

    def watch_tunnels(self, route: Route, address: str) -> None:
        """Breaks the tunnels to a node when it stops responding. Keepalive pings would take 15 s."""
        if address not in self._watched:
            self._watched.add(address)
            self._spawn(self._watch(route, address))

    async def _watch(self, route: Route, address: str) -> None:
        tunnels, indirect_s = self._tunnels.of(address), self._cells.now_s()
        try:
            while tunnels.open and not self._cells.has_stopped:
                frames = tunnels.frames
                await asyncio.sleep(QUIET_S)
                if route.is_indirect:
                    indirect_s = self._cells.now_s()
                elif self._cells.now_s() - indirect_s > STEADY_S:
                    indirect_s = self._cells.now_s()
                    tunnels.interrupt(only_relayed=True)
                if not tunnels.open or tunnels.frames != frames:
                    continue
                if not await self._responds(route, address) and tunnels.frames == frames:
                    _log.warning("closing the tunnels to an unresponsive node", address=address)
                    self.note_unreachable(route, address)
                    tunnels.interrupt()
        finally:
            self._watched.discard(address)

    async def _responds(self, route: Route, address: str) -> bool:
        """Tries both connections if necessary, because a transfer may be filling one."""
        liveness = self.liveness(route, address, of_tunnels=True)
        loop = asyncio.get_running_loop()
        started_s, timer = loop.time(), loop.call_later(QUIET_S, liveness.check, loop.time() + QUIET_S)
        try:
            reply = await self._probe(route, self._tunnels.stub(address))
        finally:
            timer.cancel()
        # A stopping node refuses new calls at once, but still ends its tunnels itself.
        return reply is not None or liveness.alive_s > started_s or loop.time() - started_s < QUIET_S

    async def _probe(self, route: Route, stub: Any) -> CellReply | None:
        """Returns None if there is no response."""
        request = ReadRowsRequest(envelope=self._envelope(route.cell_id), keys=_KEYS)
        request.envelope.ClearField("incarnation")  # a probe must not stop a node
        try:
            reply: CellReply = (await stub.ReadRows(request, timeout=TIMEOUT_S)).reply
        except (grpc.aio.BaseError, grpc.aio.AioRpcError):
            return None
        return reply

    def _spawn(self, call: Coroutine[object, object, None]) -> asyncio.Task[None]:
        self._tasks.add(task := self._cells.spawn(call))
        task.add_done_callback(self._tasks.discard)
        if self._is_closed:
            task.cancel()
        return task

    def close(self) -> None:
        self._is_closed = True
        for task in self._tasks:
            task.cancel()
