"""How late the node's loop is: the one thing that slows everything."""

from __future__ import annotations

import asyncio
import gc
import time
from typing import Any

from kvraft.metrics.histogram import STEP_SECONDS, Histogram

INTERVAL_S = 0.1


class LoopLag:
    """Beats in the event loop that begins it, until it is ended."""

    def __init__(self) -> None:
        self.lag_seconds = Histogram(STEP_SECONDS)
        """By which the beats came late."""
        self.pause_seconds = Histogram(STEP_SECONDS)
        """Garbage collection pauses, which stop every thread."""
        self._loop = asyncio.get_running_loop()
        self._due_s = time.monotonic()
        self._pause_began_s = 0.0
        self._timer = self._loop.call_later(INTERVAL_S, self._beat)
        gc.callbacks.append(self._collect)

    @property
    def late_s(self) -> float:
        """How long the next beat is overdue; for any thread."""
        return max(0.0, time.monotonic() - self._due_s)

    def end(self) -> None:
        """Beats no more."""
        self._timer.cancel()
        gc.callbacks.remove(self._collect)

    def _beat(self) -> None:
        self.lag_seconds.note(self.late_s)
        self._due_s = time.monotonic() + INTERVAL_S
        self._timer = self._loop.call_later(INTERVAL_S, self._beat)

    def _collect(self, phase: str, _: dict[str, Any]) -> None:
        if phase == "start":
            self._pause_began_s = time.perf_counter()
        else:
            self.pause_seconds.note(time.perf_counter() - self._pause_began_s)
