"""Limits how long a write waits in the router before it goes to another cell.

A stream sends the commands of one user or group one list at a time, so the backlog of their cell never sees
an excess. It builds up here, where each write would get its turn just as its caller gives up. The rules of
`kvraft.node.writes.overload` therefore apply to this queue too.
"""

from __future__ import annotations

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.cells.local_node import LocalNode
from kvraft.node.cells.parts import Outcome
from kvraft.node.writes.overload import Cause, patience
from kvraft.node.writes.waiter import NO_DEADLINE_MS, Requester

_WHAT = "more writes are queued for another cell than it can apply in time"


class QueueTime:
    """That of one write. It exists only if some of its commands have had to wait for earlier ones."""

    def __init__(self, node: LocalNode, requester: Requester, age_s: float) -> None:
        self._now_ms, self._overload = node.now_ms, node.replica.proposals.overload
        self._deadline_ms = requester.deadline_ms
        self._started_ms = node.now_ms() - int(1000 * age_s)
        self._wait_ms_max = timeout_ms = requester.deadline_ms - self._started_ms
        if requester.deadline_ms >= NO_DEADLINE_MS:
            self._wait_ms_max = node.replica.settings.queue_timeout_ms or timeout_ms
        self._cohort = requester.connection, patience(timeout_ms)

    def refusal(self) -> RequestError | None:
        """Returns the error for commands whose turn has come too late."""
        now_ms = self._now_ms()
        waited_ms, is_limited = now_ms - self._started_ms, self._overload.is_limited(self._cohort, now_ms)
        if (2 * waited_ms if is_limited else waited_ms) < self._wait_ms_max:
            return None
        self._overload.limit(self._cohort, now_ms)
        return self._overload.refuse(Cause.DEADLINE, _WHAT, waited_ms)

    def note(self, outcome: Outcome) -> None:
        """Limits the cohort if an attempt was in vain. The other cell has counted it."""
        now_ms = self._now_ms()
        if isinstance(outcome, RequestError):
            is_in_vain = outcome.reason is Reason.OVERLOADED
        else:
            is_in_vain = now_ms >= self._deadline_ms
        if is_in_vain:
            self._overload.limit(self._cohort, now_ms)
