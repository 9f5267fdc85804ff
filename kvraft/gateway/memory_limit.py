"""`--memory-max`: refuses new streams while the process is too large.

A limit on connections cannot do that, because an event stream needs several times the memory of an idle
device, and one HTTP/2 connection can carry many streams.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable

import structlog

from kvraft.process import heap
from kvraft.proxy.problems import Overloaded

_RETRY_MS = (2_000, 10_000)
_LOG_INTERVAL_S = 10.0

_log = structlog.get_logger(__name__)


class MemoryLimit:
    """That of one gateway process."""

    def __init__(self, bytes_max: int = 0, on_refusal: Callable[[], None] = lambda: None) -> None:
        """0 is unlimited. Raises ValueError if the process cannot measure its size."""
        if bytes_max and not heap.is_measurable():
            raise ValueError("--memory-max needs Linux's /proc")
        self._bytes_max = bytes_max
        self._on_refusal = on_refusal
        self._peak_bytes = 0
        self._streams_at_peak = 0
        self._log_due_s = 0.0

    def refusal(self, streams: int) -> Overloaded | None:
        """Returns the refusal of a stream in addition to `streams` open ones, or None if it may open.

        The allocators keep part of the memory of closed streams for new ones. A process that is too large
        therefore still admits half as many streams as it had when it last grew.
        """
        if not self._bytes_max:
            return None
        resident_bytes = heap.resident_bytes()
        if resident_bytes <= self._bytes_max:
            self._peak_bytes = 0
            return None
        if resident_bytes > self._peak_bytes:
            self._peak_bytes, self._streams_at_peak = resident_bytes, streams
        if streams <= self._streams_at_peak // 2:
            return None
        if (now_s := time.monotonic()) >= self._log_due_s:
            self._log_due_s = now_s + _LOG_INTERVAL_S
            _log.warning("refusing streams; add a gateway, or raise --memory-max", streams=streams)
        self._on_refusal()
        return Overloaded(random.randint(*_RETRY_MS))
