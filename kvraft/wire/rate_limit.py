"""A caller's rate limit: a token bucket that holds one second of operations.

The operations of one `take` pass together, and may exceed the bucket. A batch's sends are taken one by one.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason

PROBES_PER_SECOND_MIN = 50


class Pace:
    """That of one caller at one node."""

    __slots__ = ("__weakref__", "_clock_s", "_left", "_left_max", "_looked_s", "_probes", "per_second")

    def __init__(
        self, per_second: int, clock_s: Callable[[], float] = time.monotonic, *, burst: int = 0
    ) -> None:
        """`burst`: what the bucket holds, if not the operations of one second."""
        self.per_second = per_second
        self._clock_s = clock_s
        self._left = self._left_max = float(burst or per_second)
        self._looked_s = clock_s()
        self._probes: Pace | None = None

    @property
    def probes(self) -> Pace:
        """The separate limit on the caller's probes, so that idle clients do not use up this one."""
        if self._probes is None:
            self._probes = Pace(max(self.per_second, PROBES_PER_SECOND_MIN), self._clock_s)
        return self._probes

    def take(self, count: int) -> None:
        """Lets so many operations in. Raises RequestError (RATE_LIMITED)."""
        now_s = self._clock_s()
        earned = (now_s - self._looked_s) * self.per_second
        self._left = min(self._left_max, self._left + earned)
        self._looked_s = now_s
        if self._left <= 0:
            raise RequestError.of(Reason.RATE_LIMITED)
        self._left -= count

    def charge(self, count: int) -> None:
        """Charges for operations whose number was unknown at admission."""
        self._left -= count

    def wait_ms(self) -> int:
        """Returns the time from a rejection until the next operation is admitted."""
        return int(-self._left * 1_000 / self.per_second) + 1
