"""Refuses a connection's excess of unary writes before they are decoded.

The node's `backlog` refuses a write after it has been authorized and validated, which is most of the cost of
a small one. It may also never see the excess: once a connection's streams are used up, gRPC queues further
calls in the client, and sends each just before its deadline. Only fast refusals keep that queue empty.

Each cohort (`kvraft.node.writes.overload`) has an intake for each method. It is limited once many of its
writes have been in vain, and for as long as most of its calls are refused. The limit is the number of calls
that were served in the last period. It counts those in flight, and those of this period that were in vain. By
Little's law, an admitted call then takes about one period, which grows with its timeout.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvraft.api import errors
from kvraft.api.reasons import Reason
from kvraft.node.writes.overload import patience
from kvraft.node.writes.waiter import NO_DEADLINE_MS
from kvraft.wire.status import to_status

if TYPE_CHECKING:
    from kvraft.transport.nghttp2 import Stream

PERIOD_MS, PERIOD_MS_MAX = 500, 4_000
"""The period for timeouts of up to 2 s, and the longest one."""
IN_FLIGHT_MIN, IN_FLIGHT_MAX = 16, 512
"""The maximum leaves half of a connection's streams to the refusals."""
CROWD_MIN = 128
"""With this many calls in flight, others may be waiting in the client or in the socket."""
STATUS = to_status(errors.overloaded("this connection sends more writes than can be applied in time", 1_000))


class Intake:
    """The calls of one cohort to one method."""

    __slots__ = ("_limit", "_period_end_ms", "_period_ms", "_refused", "in_flight", "served", "wasted")

    def __init__(self, now_ms: int, period_ms: int = PERIOD_MS) -> None:
        self._period_ms = period_ms
        self.in_flight = self._limit = 0
        self.served = self.wasted = self._refused = 0
        """The calls of this period. A wasted one was refused by the backlog, or has ended too late."""
        self._period_end_ms = now_ms + period_ms

    def is_used(self, now_ms: int) -> bool:
        return self.in_flight > 0 or now_ms < self._period_end_ms + 2 * self._period_ms

    def admit(self, count: int, now_ms: int) -> int:
        """Returns how many of these new calls may be served."""
        if now_ms >= self._period_end_ms:
            is_recent = self.is_used(now_ms)
            is_excess = self.wasted > IN_FLIGHT_MIN + self.served // 10 or self._refused > self.served
            self._limit = min(IN_FLIGHT_MIN + self.served, IN_FLIGHT_MAX) if is_recent and is_excess else 0
            self.served = self.wasted = self._refused = 0
            self._period_end_ms = now_ms + self._period_ms
        if not self._limit:
            return count
        admitted = min(count, max(0, self._limit - self.in_flight - self.wasted))
        self._refused += count - admitted
        return admitted

    def note_failure(self, reason: Reason | None, left_ms: int) -> None:
        """Counts a call that has failed, or has no `reason` because its caller has left.

        A cancellation long before the deadline shows an overload only in a crowd. A call can then be much
        older than it seems, because Go's gRPC computes its timeout before it waits for a stream."""
        may_have_expired = left_ms <= 2 * self._period_ms or self.in_flight >= CROWD_MIN
        self.wasted += reason is Reason.OVERLOADED or (reason is None and may_have_expired)


class Intakes:
    """Those of one node."""

    __slots__ = ("_count_max", "_intakes")

    def __init__(self) -> None:
        self._intakes: dict[tuple[str, str, int], Intake] = {}
        self._count_max = 0
        """The number at which the unused ones are dropped."""

    def of(self, connection: str, method: str, timeout_ms: int, now_ms: int) -> Intake:
        """Returns the intake for a new call."""
        its_patience = patience(timeout_ms)
        intake = self._intakes.get((connection, method, its_patience))
        if intake is None:
            if len(self._intakes) >= self._count_max:
                self._intakes = {key: each for key, each in self._intakes.items() if each.is_used(now_ms)}
                self._count_max = 64 + 2 * len(self._intakes)
            period_ms = min(PERIOD_MS << max(0, its_patience - patience(2_000)), PERIOD_MS_MAX)
            intake = self._intakes[connection, method, its_patience] = Intake(now_ms, period_ms)
        return intake


def deadline_ms_of(stream: Stream) -> int:
    """Returns a call's deadline on the node's monotonic clock."""
    at_ms = 1000 * stream.deadline_s
    return int(at_ms) if at_ms < NO_DEADLINE_MS else NO_DEADLINE_MS


def end_of_cohort(requests: list[tuple[Stream, bytes]], start: int, now_ms: int) -> int:
    """Returns the position of the first call after `start` that has another patience."""
    high_ms = (1 << patience(deadline_ms_of(requests[start][0]) - now_ms)) - 1
    low_ms = (high_ms + 1) // 2
    for end in range(start + 1, len(requests)):
        timeout_ms = deadline_ms_of(requests[end][0]) - now_ms
        if not low_ms <= max(0, timeout_ms) <= high_ms:
            return end
    return len(requests)
