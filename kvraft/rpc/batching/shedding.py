"""Refuses a connection's excess of unary writes before they are decoded.

The node's `backlog` refuses a write after it has been authorized and validated, which is most of the cost of
a small one. It may also never see the excess: once a connection's streams are used up, gRPC queues further
calls in the client, and sends each just before its deadline. Only fast refusals keep that queue empty.

A method is limited on a connection once many of its writes have been in vain, and for as long as most
of its calls are refused. The limit is the number of calls that were served in the last period. It counts
those in flight, and those of this period that were in vain.
"""

from __future__ import annotations

from enum import Enum

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.writes import backlog
from kvraft.wire.status import to_status

PERIOD_MS = 500
IN_FLIGHT_MIN, IN_FLIGHT_MAX = 16, 512
"""The maximum leaves half of a connection's streams to the refusals."""
_MESSAGE = str(errors.overloaded("this connection sends more writes than can be applied in time"))
STATUS = to_status(RequestError(Reason.OVERLOADED, _MESSAGE, retry_after_ms=1_000))


class Intake:
    """The calls of one method on one connection."""

    __slots__ = ("_limit", "_period_end_ms", "_refused", "in_flight", "served", "wasted")

    def __init__(self, now_ms: int) -> None:
        self.in_flight = self._limit = 0
        self.served = self.wasted = self._refused = 0
        """The calls of this period. A wasted one was refused by the backlog, or has ended too late."""
        self._period_end_ms = now_ms + PERIOD_MS

    def is_used(self, now_ms: int) -> bool:
        return self.in_flight > 0 or now_ms < self._period_end_ms + 2 * PERIOD_MS

    def admit(self, count: int, now_ms: int) -> int:
        """Returns how many of these new calls may be served."""
        if now_ms >= self._period_end_ms:
            is_recent = self.is_used(now_ms)
            is_excess = self.wasted > IN_FLIGHT_MIN + self.served // 10 or self._refused > self.served
            self._limit = min(IN_FLIGHT_MIN + self.served, IN_FLIGHT_MAX) if is_recent and is_excess else 0
            self.served = self.wasted = self._refused = 0
            self._period_end_ms = now_ms + PERIOD_MS
        if not self._limit:
            return count
        admitted = min(count, max(0, self._limit - self.in_flight - self.wasted))
        self._refused += count - admitted
        return admitted

    def end_task(self, code: Enum, details: str) -> None:
        """Counts a call that its ordinary handler has ended with a gRPC status."""
        self.in_flight -= 1
        self.served += code.name == "OK"
        self.wasted += code.name == "CANCELLED" or details == backlog.MESSAGE
