"""Limits how much stored content a user's resumable uploads make a node read and write again.

An append copies the incomplete last part, however little it adds. Time and new content pay for that.
"""

from __future__ import annotations

import asyncio
import time

BYTES_PER_S = 8 << 20
"""Enough to read and write a whole part every second."""
BURST_S = 16.0
BYTES_PER_NEW_BYTE = 32
"""An append of 256 KiB pays for itself."""


class Rewrites:
    """The allowances of all users on one node."""

    def __init__(self) -> None:
        self._paid_s: dict[str, float] = {}
        """When each user's allowance is whole again. The least recently charged come first."""

    def charge(self, user_id: str, size_bytes: int, new_bytes: int = 0) -> None:
        """Records a read or write of `size_bytes`, of which `new_bytes` were not stored before."""
        now_s, paid_s = time.monotonic(), self._paid_s
        cost_s = (size_bytes - BYTES_PER_NEW_BYTE * new_bytes) / BYTES_PER_S
        paid_s[user_id] = max(now_s, paid_s.pop(user_id, now_s)) + cost_s
        while paid_s and paid_s[oldest := next(iter(paid_s))] <= now_s:
            del paid_s[oldest]

    def delay_s(self, user_id: str) -> float:
        """Returns how long a user has to wait; 0 within the allowance."""
        return max(0.0, self._paid_s.get(user_id, 0.0) - BURST_S - time.monotonic())

    async def wait(self, user_id: str) -> None:
        """Returns when the user is within the allowance."""
        while delay_s := self.delay_s(user_id):  # noqa: ASYNC110 - it waits for time, not an event
            await asyncio.sleep(delay_s)
