"""Creates and counts a node's refusals of writes, whichever queue they arise in.

A write is refused because it would miss its own deadline, or because a bound on memory is reached. The node
that decides counts it, and a node that only passes on the error does not.

A load that would be served in order of arrival must not be refused. Writes therefore wait for as long as
their callers do, until one has waited in vain. Its *cohort* is then *limited*: those writes may spend only
half of their time in a queue, so that the ones that are applied still have a caller. That lasts until none
has been refused for `CALM_MS`.
"""

from __future__ import annotations

from enum import Enum

from kvraft.api import errors
from kvraft.api.errors import RequestError

CALM_MS = 1_000
RETRY_AFTER_MS_MAX = 8_000
PERIOD_MS, REFUSED_SHARE = 3_000, 0.05
"""A node is overloaded if it has refused more than this share of the writes of one period."""

Cohort = tuple[str | None, int]
"""The writes of one connection whose timeouts have the same `patience`. A short timeout can expire on an idle
node, and so says nothing about a longer one."""


def patience(timeout_ms: int) -> int:
    """Returns the class of a timeout. Those of one class differ by less than a factor of two."""
    return max(0, timeout_ms).bit_length()


class Cause(Enum):
    """Why a write is refused. The values are the labels of a metric."""

    DEADLINE = "deadline"
    MEMORY = "memory"


class Overload:
    """The refusals of one node."""

    def __init__(self) -> None:
        self.refusals = dict.fromkeys(Cause, 0)
        self.is_refusing = False
        """Whether many writes were refused in the last period."""
        self._limited_until_ms: dict[Cohort, int] = {}
        self._failed = 0
        """The writes of this period that were refused or late."""
        self._accepted_before = self._period_end_ms = 0

    def refuse(self, cause: Cause, what: str, retry_after_ms: int = 0) -> RequestError:
        """Counts a refusal, and returns its error."""
        self.count(cause, 1)
        return errors.overloaded(what, min(retry_after_ms, RETRY_AFTER_MS_MAX))

    def count(self, cause: Cause, writes: int) -> None:
        """Counts refusals that share an error."""
        self.refusals[cause] += writes
        self._failed += writes

    def note_late(self, cohort: Cohort, now_ms: int) -> None:
        """Records a write that was applied after its deadline."""
        self._failed += 1
        self.limit(cohort, now_ms)

    def limit(self, cohort: Cohort, now_ms: int) -> None:
        self._limited_until_ms[cohort] = now_ms + CALM_MS

    def is_limited(self, cohort: Cohort, now_ms: int) -> bool:
        return now_ms < self._limited_until_ms.get(cohort, now_ms)

    def tick(self, now_ms: int, accepted: int) -> None:
        """Ends a period when it is due. `accepted` is the number of commands since the node's start."""
        if now_ms < self._period_end_ms:
            return
        self.is_refusing = self._failed > REFUSED_SHARE * (accepted - self._accepted_before)
        self._failed, self._accepted_before, self._period_end_ms = 0, accepted, now_ms + PERIOD_MS
        self._limited_until_ms = {
            cohort: until_ms for cohort, until_ms in self._limited_until_ms.items() if until_ms > now_ms
        }
