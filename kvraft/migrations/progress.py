"""Progress reports and cancellation for work that runs in a thread."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from typing import TypeVar

import structlog

logger = structlog.get_logger(__name__)

T = TypeVar("T")

REPORT_INTERVAL_S = 2.0


class MigrationCancelledError(Exception):
    """The node was asked to stop."""


class Progress:
    """Logs each phase when it starts, and periodically while it runs."""

    def __init__(self) -> None:
        self.is_cancelled = False
        """Set from any thread."""
        self._phase = ""
        self._next_report = 0.0

    def report(self, phase: str, **details: object) -> None:
        """Raises MigrationCancelledError."""
        if self.is_cancelled:
            raise MigrationCancelledError
        if phase != self._phase or time.monotonic() >= self._next_report:
            self._phase, self._next_report = phase, time.monotonic() + REPORT_INTERVAL_S
            logger.info("migrating", phase=phase, **details)

    def track(self, phase: str, items: Iterable[T], total: int, *, every: int = 1_000) -> Iterator[T]:
        """Yields the items, of which there are about `total`."""
        for done, item in enumerate(items):
            if not done % every:
                self.report(phase, percent=min(99, 100 * done // max(1, total)))
            yield item
