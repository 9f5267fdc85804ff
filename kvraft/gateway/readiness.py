"""Whether the gateway should receive traffic (`/readyz`), and log messages that say why not.

A new gateway is not ready until it has reached a node that has a leader. With the wrong TLS mode, CA,
certificate or endpoints, it may reach only a node that is isolated by the same mistake, and a rollout would
replace the working gateways with it. Afterwards any response suffices: all gateways would notice quorum loss
together, and removing them would end stale reads and disconnect every device.
"""

from __future__ import annotations

import structlog

from kvraft.api.reasons import Reason
from kvraft.gateway.open_streams import OpenStreams
from kvraft.proxy.backend import Backend
from kvraft.proxy.health import HealthMonitor
from kvraft.proxy.problems import Problem, stopping

FIRST_WARNING_S = 1.0
WARNING_INTERVAL_S = 30.0
_NEVER_SERVED = "no node with a leader has been reached yet"
_UNREACHABLE = "no node can be reached"

_log = structlog.get_logger(__name__)


class Readiness:
    """The readiness of one process."""

    def __init__(self, backend: Backend, streams: OpenStreams) -> None:
        self._backend = backend
        self._streams = streams
        self._has_reached_leader = False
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
        await self._reach_leader()  # a warning needs a result for each node
        while not await self._reach_leader(patience_s):
            self._warn(_NEVER_SERVED)
            patience_s = WARNING_INTERVAL_S
        self._note_recovery()

    async def _reach_leader(self, patience_s: float = 0) -> bool:
        if not self._has_reached_leader and await self._probe(needs_leader=True, patience_s=patience_s):
            self._has_reached_leader = True
        return self._has_reached_leader

    async def _probe(self, *, needs_leader: bool, patience_s: float = 0) -> HealthMonitor | None:
        monitors = self._backend.cells.monitors()
        return await HealthMonitor.first_to_respond(
            *monitors, needs_leader=needs_leader, patience_s=patience_s
        )

    def _warn(self, problem: str) -> None:
        self._has_warned = True
        monitors = self._backend.cells.monitors()
        nodes = {address: result for each in monitors for address, result in each.describe().items()}
        _log.warning(f"not ready: {problem}", nodes=nodes)

    def _note_recovery(self) -> None:
        if self._has_warned:
            self._has_warned = False
            _log.info("reached the cluster")
