"""Whether the gateway should receive traffic (`/readyz`), and log messages that say why not.

With `--require-leader`, a new gateway is not ready until it has reached a node that has a leader. With the
wrong TLS mode, CA, certificate or endpoints, it may reach only a node that is isolated by the same mistake,
and a rollout would replace the working gateways with it. Afterwards any response suffices: all gateways would
notice quorum loss together, and removing them would end stale reads and disconnect every device.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress

import structlog

from kvraft.api.reasons import Reason
from kvraft.gateway.open_streams import OpenStreams
from kvraft.proxy import health
from kvraft.proxy.backend import Backend
from kvraft.proxy.health import HealthMonitor
from kvraft.proxy.problems import Problem, stopping

DEFAULT_CELL_S = 0.5
"""How long a probe waits for the default cell alone. A connection that has failed can recover meanwhile."""
FIRST_WARNING_S = 1.0
WARNING_INTERVAL_S = 30.0
_NEVER_SERVED = "no node with a leader has been reached yet"
_UNREACHABLE = "no node can be reached"

_log = structlog.get_logger(__name__)


async def _await_response(
    monitors: Sequence[HealthMonitor], timeout_s: float, *, needs_leader: bool, fails_fast: bool = False
) -> bool:
    """Returns whether a node responds in time. `fails_fast`: whether to give up once all have refused."""
    began_s = asyncio.get_running_loop().time()
    for monitor in monitors:
        monitor.check(age_s=0)
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while not any(each.has_responded(began_s, needs_leader=needs_leader) for each in monitors):
                if fails_fast and all(each.is_refusing for each in monitors):
                    return False
                await HealthMonitor.wait(*monitors)
    return any(each.has_responded(began_s, needs_leader=needs_leader) for each in monitors)


class Readiness:
    """The readiness of one process."""

    def __init__(self, backend: Backend, streams: OpenStreams, *, requires_leader: bool) -> None:
        self._backend = backend
        self._streams = streams
        self._has_reached_leader = not requires_leader
        self._has_warned = False

    async def check(self) -> None:
        """Raises Problem or Unavailable unless the gateway is ready."""
        if self._streams.is_stopping:
            raise stopping()
        self._backend.check_auth()
        if not self._has_reached_leader:
            if not await self._reach_leader():
                raise Problem(503, Reason.CONNECT_FAILED.name, _NEVER_SERVED)
        elif not await self._probe(needs_leader=False):
            if not self._has_warned:
                self._warn(_UNREACHABLE)
            raise Problem(503, Reason.CONNECT_FAILED.name, _UNREACHABLE)
        self._note_recovery()

    async def wait_for_leader(self) -> None:
        """Awaits the first healthy node, so that the result does not depend on when probes come."""
        patience_s = FIRST_WARNING_S
        await self._reach_leader()
        while not self._has_reached_leader:
            if await _await_response(self._backend.cells.monitors(), patience_s, needs_leader=True):
                self._has_reached_leader = True
            elif not self._has_reached_leader:  # a probe may have reached another cell
                self._warn(_NEVER_SERVED)
                patience_s = WARNING_INTERVAL_S
        self._note_recovery()

    async def _reach_leader(self) -> bool:
        if not self._has_reached_leader and await self._probe(needs_leader=True):
            self._has_reached_leader = True
        return self._has_reached_leader

    async def _probe(self, *, needs_leader: bool) -> bool:
        """Returns whether a node of any cell responds from now on or, with `needs_leader`, is healthy."""
        monitors, rest_s = self._backend.cells.monitors(), health.BUSY_S - DEFAULT_CELL_S
        if await _await_response(monitors[:1], DEFAULT_CELL_S, needs_leader=needs_leader):
            return True
        return await _await_response(monitors, rest_s, needs_leader=needs_leader, fails_fast=True)

    def _warn(self, problem: str) -> None:
        self._has_warned = True
        monitors = self._backend.cells.monitors()
        nodes = {address: result for each in monitors for address, result in each.describe().items()}
        _log.warning(f"not ready: {problem}", nodes=nodes)

    def _note_recovery(self) -> None:
        if self._has_warned:
            self._has_warned = False
            _log.info("reached the cluster")
