"""How many operations a caller may ask for: a bucket that fills by so many a second, and holds those of one.

What is asked for together is let in together, and paid for afterwards: a batch may be larger than the bucket.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason


class Pace:
    """That of one caller at one node."""

    __slots__ = ("__weakref__", "_clock_s", "_left", "_looked_s", "per_second")

    def __init__(self, per_second: int, clock_s: Callable[[], float] = time.monotonic) -> None:
        self.per_second = per_second
        self._clock_s = clock_s
        self._left = float(per_second)
        self._looked_s = clock_s()

    def take(self, count: int) -> None:
        """Lets so many operations in. Raises RequestError (RATE_LIMITED)."""
        now_s = self._clock_s()
        earned = (now_s - self._looked_s) * self.per_second
        self._left = min(float(self.per_second), self._left + earned)
        self._looked_s = now_s
        if self._left <= 0:
            raise RequestError.of(Reason.RATE_LIMITED)
        self._left -= count
