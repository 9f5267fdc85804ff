"""The time against which tokens are checked.

Calendar time lags on a node that applied the latest entry late, as happens around a failover, so the wall
clock counts too. A wall clock beyond the CLOCK_SKEW threshold is ignored: it must not expire valid tokens.
"""

from __future__ import annotations

import time

from kvraft.machine.users.core import calendar_time
from kvraft.node.replica.leader_clock import SKEW_MS_MAX
from kvraft.node.serving import Serving


class TokenClock:
    """The calendar time of one node. It reads the state only after a revocation or a correction."""

    def __init__(self, node: Serving) -> None:
        self._node = node
        self._version = node.watches.revocations
        self._calendar = calendar_time.read(node.state)

    def calendar(self) -> calendar_time.Calendar:
        """Returns the corrections that this node has applied."""
        if self._version != (version := self._node.watches.revocations):
            self._version, self._calendar = version, calendar_time.read(self._node.state)
        return self._calendar

    def now_ms(self) -> int:
        """Returns the calendar time."""
        return self._node.time_ms() - self.calendar().lead_ms

    def expiry_time_ms(self) -> int:
        """Returns the Unix time up to which tokens have expired."""
        now_ms, wall_ms = self.now_ms(), wall_clock_ms()
        return wall_ms if 0 < wall_ms - now_ms <= SKEW_MS_MAX else now_ms


def wall_clock_ms() -> int:
    """Returns this machine's Unix time."""
    return time.time_ns() // 1_000_000
