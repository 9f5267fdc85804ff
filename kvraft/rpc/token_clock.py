"""The time against which token expiry is checked.

Replicated time lags on a node that applied the latest entry late, as happens around a failover, so the wall
clock counts too. A wall clock beyond the CLOCK_SKEW threshold is ignored: it must not expire valid tokens.
"""

from __future__ import annotations

import time

from kvraft.node.leader_clock import SKEW_MS_MAX


def expiry_time_ms(replicated_ms: int) -> int:
    """Returns the Unix time up to which tokens have expired."""
    wall_ms = wall_clock_ms()
    return wall_ms if 0 < wall_ms - replicated_ms <= SKEW_MS_MAX else replicated_ms


def wall_clock_ms() -> int:
    """Returns this machine's Unix time."""
    return time.time_ns() // 1_000_000
