"""Deadlines that distinguish a slow link from an unresponsive node.

A call between cells carries up to 16 MiB in either direction, and may queue behind others, so no fixed
deadline suits every link. A slow call instead has its node probed, and continues while the probes succeed.
The node's own timeouts limit its handlers, and keepalive pings detect a single broken connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from math import inf

CHECK_S = 0.5
"""How often a slow call has its node probed."""
SILENCE_S = 3.0
"""How long a successful probe extends a call."""
TRANSFER_S_MAX = 600.0
"""Allows for the largest message at 250 kbit/s."""


class Liveness:
    """The probes of one node, which its slow calls share."""

    def __init__(self, start_probe: Callable[[Liveness], asyncio.Task[None]]) -> None:
        self.alive_s = -inf
        """When the node last made progress, by the event loop's clock. A successful probe sets it."""
        self._start_probe = start_probe
        self._probe: asyncio.Task[None] | None = None
        self._probed_s = -inf

    def check(self, now_s: float) -> None:
        """Starts a probe, unless one is running or recent."""
        if now_s - self._probed_s >= CHECK_S / 2 and (self._probe is None or self._probe.done()):
            self._probe, self._probed_s = self._start_probe(self), now_s


class Deadline:
    """Calls `expire` after `timeout_s`, or later if `liveness` shows progress meanwhile."""

    __slots__ = ("_expire", "_liveness", "_started_s", "_timeout_s", "_timer")

    def __init__(self, timeout_s: float, liveness: Liveness | None, expire: Callable[[], None]) -> None:
        loop = asyncio.get_running_loop()
        self._timeout_s, self._liveness, self._expire = timeout_s, liveness, expire
        self._started_s = loop.time()
        self._timer = loop.call_later(min(timeout_s / 2, CHECK_S), self._check)

    def cancel(self) -> None:
        self._timer.cancel()

    def _check(self) -> None:
        loop, due_s = asyncio.get_running_loop(), self._started_s + self._timeout_s
        if (liveness := self._liveness) is not None:
            liveness.check(loop.time())
            if liveness.alive_s > self._started_s:
                due_s = min(liveness.alive_s + SILENCE_S, self._started_s + TRANSFER_S_MAX)
        if loop.time() < due_s:
            self._timer = loop.call_at(min(due_s, loop.time() + CHECK_S), self._check)
        else:
            self._expire()


@asynccontextmanager
async def deadline(timeout_s: float, liveness: Liveness | None) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, with a `Deadline`."""
    async with asyncio.timeout(None) as scope:
        timer = Deadline(timeout_s, liveness, lambda: scope.reschedule(0))
        try:
            yield
        finally:
            timer.cancel()
