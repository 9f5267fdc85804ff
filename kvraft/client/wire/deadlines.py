"""The deadlines of batched calls.

A call is registered for as long as its caller waits, whichever queue, batch or stream holds it. One timer
serves all calls. Unlike a task, it cannot be cancelled by the application. Each check sets it again, and so
does a new call if it is missing or late.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Generic, Protocol, TypeVar

CHECK_S = 0.1
"""The longest interval between checks for expired calls."""
_GAP_S_PER_CALL = 5e-6
"""A check visits every call. Under overload calls expire all the time, and checks must leave time to send."""


class Timed(Protocol):
    """A call with a deadline."""

    ends_at_s: float


TimedT = TypeVar("TimedT", bound=Timed)


class Deadlines(Generic[TimedT]):
    """The calls that wait, in one event loop."""

    __slots__ = ("_due_s", "_expire", "_gave_grace", "_loop", "_on_check", "_timer", "waiting")

    def __init__(self, expire: Callable[[TimedT], None], on_check: Callable[[float], bool]) -> None:
        """`expire` ends a call that has timed out. `on_check` receives the loop's time at each check, and
        returns whether to check again although no call waits."""
        self.waiting: set[TimedT] = set()
        self._expire = expire
        self._on_check = on_check
        self._loop: asyncio.AbstractEventLoop | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._due_s = 0.0
        """When the timer is due."""
        self._gave_grace = False

    def add(self, call: TimedT, now_s: float) -> None:
        """Starts a call's deadline. The timer may be unset, or late because the clock was put back or the
        other calls have longer timeouts."""
        self.waiting.add(call)
        if self._timer is None or self._due_s > call.ends_at_s:
            self._loop = asyncio.get_running_loop()
            self._set(min(now_s + CHECK_S, call.ends_at_s))

    def close(self) -> None:
        """Stops the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _set(self, due_s: float) -> None:
        assert self._loop is not None
        if self._timer is not None:
            self._timer.cancel()
        self._due_s = due_s
        self._timer = self._loop.call_at(due_s, self._check)

    def _check(self) -> None:
        assert self._loop is not None
        self._timer = None
        now_s = self._loop.time()
        # After the loop was blocked, unread responses may be waiting, and they take precedence.
        self._gave_grace = now_s - self._due_s > CHECK_S and not self._gave_grace
        if self._gave_grace:
            self._set(now_s + CHECK_S)
            return
        more = True
        try:
            for call in [call for call in self.waiting if call.ends_at_s <= now_s]:
                self.waiting.discard(call)
                self._expire(call)
            more = self._on_check(now_s)
        finally:
            if more or self.waiting:
                soonest_s = min((call.ends_at_s for call in self.waiting), default=now_s + CHECK_S)
                gap_s = 0.001 + _GAP_S_PER_CALL * len(self.waiting)
                self._set(min(now_s + CHECK_S, max(soonest_s, now_s + gap_s)))
