"""The health monitor of a cell. Its checks need no token, so all callers share their results.

A node is *healthy* if it responds to a check with SERVING within `BUSY_S`, and a cell is *down* if none does.
Checks run on demand and belong to the monitor, so a caller that leaves cancels none.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Callable, Sequence
from contextlib import suppress

import grpc.aio
from grpc_health.v1.health_pb2 import HealthCheckResponse

from kvraft.client.wire.endpoint import answer
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.status import cause_of_connect_failure
from kvraft.process.tasks import cancel_and_wait
from kvraft.proxy.pool import Pool, headers_for

BUSY_S = 2.5
"""Timeout of a check. It is below the 3 s that a gateway allows its workers for a readiness probe."""
HEAD_START_S = 0.5
"""How long the preferred node is awaited before the others are checked too."""
VALID_S = 1.0
"""How long a result is used to choose a node."""
INTERVAL_S = 0.25
"""Between the checks of a cell whose results are awaited."""
INTERVAL_S_MIN = 0.1
"""Between the checks of one node, however many calls need them."""
_UNKNOWN, _SERVING, _TIMED_OUT = "has not responded yet", "serving", "does not respond in time"
_NOT_SERVING = "responds, but has no leader or is not ready; see its /readyz"
_CONNECTION_TIMEOUT = re.compile("timed out|timeout|endpoint closing", re.IGNORECASE)
"""After gRPC has given up on a handshake or a ping, it fails calls at once, but the node may only hang."""


def _now_s() -> float:
    return asyncio.get_running_loop().time()


async def _ask(pool: Pool, address: str, timeout_s: float) -> str:
    """Returns one of the results above, or the reason why the connection failed."""
    call = pool.channel(address).unary_unary("/grpc.health.v1.Health/Check")
    try:
        response = await answer(call(b"", metadata=headers_for("")), timeout_s)
    except grpc.aio.AioRpcError as status:
        details = status.details() or status.code().name
        if status.code() is grpc.StatusCode.DEADLINE_EXCEEDED or _CONNECTION_TIMEOUT.search(details):
            return _TIMED_OUT
        if status.code() is grpc.StatusCode.UNIMPLEMENTED:
            return "not the client port of a node"
        return cause_of_connect_failure(details, address)
    is_serving = HealthCheckResponse.FromString(response).status == HealthCheckResponse.SERVING
    return _SERVING if is_serving else _NOT_SERVING


class _Node:
    def __init__(self) -> None:
        self.result = _UNKNOWN
        self.asked_s = self.checked_s = -math.inf
        self.is_suspect = False
        """Whether it has failed its check or used up its head start. Other nodes then take precedence."""

    @property
    def valid_result(self) -> str:
        return self.result if _now_s() - self.checked_s < VALID_S else _UNKNOWN

    @property
    def is_healthy(self) -> bool:
        return self.valid_result == _SERVING and not self.is_suspect

    @property
    def has_failed(self) -> bool:
        return self.result not in (_UNKNOWN, _SERVING)


class HealthMonitor:
    """Checks the nodes of one cell. A node that hangs keeps its connections open, so a stream opened there
    would wait without an error."""

    def __init__(self, pool: Pool, current: Failover) -> None:
        """`current` tracks the node of end users' calls. The monitor moves it away from an unhealthy one."""
        self._pool = pool
        self._current = current
        self._nodes = {address: _Node() for address in pool.addresses}
        self._checks: dict[str, asyncio.Task[None]] = {}
        self._waiters: dict[asyncio.Future[None], bool] = {}
        """For each, whether a failed check wakes it too."""
        self._repeating: asyncio.Task[None] | None = None
        self._is_closed = False
        self.is_down = False
        self.on_change: Callable[[], None] = self.wake
        """Called when `is_down` has changed."""

    def select(self, preferred: Failover) -> str | None:
        """Fails over to a healthy node, or else to one that responds, which still serves stale reads. Returns
        its address, or None if that takes further results."""
        address = preferred.endpoint.address
        if self._nodes[address].is_healthy:
            return address
        self.check(address)
        if not self._nodes[address].is_suspect:
            return None
        are_all_suspect = all(node.is_suspect for node in self._nodes.values())
        for endpoint in preferred.endpoints:
            node = self._nodes[endpoint.address]
            if node.is_healthy or (are_all_suspect and node.valid_result == _NOT_SERVING):
                preferred.use(endpoint)
                return endpoint.address
        return None

    def forget(self, address: str) -> None:
        """Makes a node pass another check before it is selected."""
        self._nodes[address].checked_s = -math.inf

    def _results(self, since_s: float) -> set[str]:
        return {node.result if node.checked_s >= since_s else _UNKNOWN for node in self._nodes.values()}

    def has_refused(self, since_s: float) -> bool:
        """Returns whether every node has failed a check outright since then, so that none is merely slow."""
        return self._results(since_s).isdisjoint((_UNKNOWN, _SERVING, _TIMED_OUT))

    def describe(self) -> dict[str, str]:
        """Returns the last result for each address."""
        return {address: node.result for address, node in self._nodes.items()}

    async def passes_check(self, address: str) -> bool:
        """Checks a node, and returns whether it is healthy."""
        self.check(address)
        if address in self._checks:
            await asyncio.wait((self._checks[address],))
        return self._nodes[address].is_healthy

    def check(self, address: str = "", age_s: float = INTERVAL_S_MIN) -> None:
        """Starts a check of a node, by default the current one, and of the others once that is suspect. It
        skips a node whose result is younger than `age_s`."""
        address, due_s = address or self._current.endpoint.address, _now_s() + BUSY_S
        others = [each for each in self._nodes if each != address]
        self._start(address, due_s, age_s, others)
        if self._nodes[address].is_suspect:
            for other in others:
                self._start(other, due_s, age_s)

    def _start(self, address: str, due_s: float, age_s: float, others: Sequence[str] = ()) -> None:
        node = self._nodes[address]
        if address not in self._checks and _now_s() - node.checked_s >= age_s and not self._is_closed:
            node.result, node.asked_s = node.valid_result, _now_s()
            node.is_suspect = node.has_failed
            self._checks[address] = asyncio.create_task(self._run_check(address, due_s, others))

    async def _run_check(self, address: str, due_s: float, others: Sequence[str]) -> None:
        node = self._nodes[address]
        head_start = asyncio.get_running_loop().call_later(HEAD_START_S, self._suspect, node, due_s, others)
        try:
            node.result = await _ask(self._pool, address, due_s - _now_s())
        finally:
            head_start.cancel()
            del self._checks[address]
        node.checked_s, was_down = _now_s(), self.is_down
        if node.has_failed:
            self._suspect(node, due_s, others)
            self.is_down |= all(each.has_failed for each in self._nodes.values())
        else:
            node.is_suspect = self.is_down = False
            current = self._nodes[self._current.endpoint.address]
            # It stays in use if all nodes are equally busy.
            if current.is_suspect and (current.has_failed or current.asked_s <= node.asked_s):
                self.select(self._current)
        if self.is_down != was_down:
            self.on_change()
        self.wake(is_failure=node.result not in (_SERVING, _NOT_SERVING))

    def _suspect(self, node: _Node, due_s: float, others: Sequence[str]) -> None:
        if not node.is_suspect:
            node.is_suspect = True
            for other in others:
                self.forget(other)  # the whole cell may have failed
                self._start(other, due_s, age_s=0)
            self.wake()

    def wake(self, *, is_failure: bool = False) -> None:
        """Ends the waits for this cell."""
        for waiter, wants_failures in self._waiters.items():
            if (wants_failures or not is_failure) and not waiter.done():
                waiter.set_result(None)

    @staticmethod
    async def first_to_respond(
        *monitors: HealthMonitor, needs_leader: bool, patience_s: float = 0
    ) -> HealthMonitor | None:
        """Checks cells, and returns the first with a node that responds or, with `needs_leader`, is healthy.
        Returns None after `patience_s`; without it, after `BUSY_S` or once all have refused."""
        began_s, accepted = _now_s(), {_SERVING} if needs_leader else {_SERVING, _NOT_SERVING}
        for monitor in monitors:
            monitor.check(age_s=0)
        with suppress(TimeoutError):
            async with asyncio.timeout(patience_s or BUSY_S):
                while True:
                    await HealthMonitor.wait(*monitors)
                    found = next((each for each in monitors if each._results(began_s) & accepted), None)
                    if found or (not patience_s and all(each.has_refused(began_s) for each in monitors)):
                        return found
        return None

    @staticmethod
    async def wait(*monitors: HealthMonitor, wants_failures: bool = True) -> None:
        """Keeps the cells checked until a check ends, a node becomes suspect, or a cell goes down."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        for monitor in monitors:
            monitor._waiters[waiter] = wants_failures
            if monitor._repeating is None or monitor._repeating.done():
                monitor._repeating = asyncio.create_task(monitor._repeat())
        try:
            await waiter
        finally:
            for monitor in monitors:
                monitor._waiters.pop(waiter, None)

    async def _repeat(self) -> None:
        await asyncio.sleep(INTERVAL_S)
        while self._waiters:
            self.check()
            await asyncio.sleep(INTERVAL_S)

    async def close(self) -> None:
        """Cancels the checks in progress."""
        self._is_closed = True
        await cancel_and_wait(self._repeating, *self._checks.values())
