"""Keeps a client's write batches useful when it has more calls than the cluster can apply.

The oldest call of a long queue is about to time out, so sending in order would apply only writes that nobody
waits for. And a node applies only the start of a batch of expensive commands, but validates and logs all.
"""

from __future__ import annotations

from collections import defaultdict, deque

from kvraft.api.limits import BATCH_COMMANDS_MAX
from kvraft.client.wire.batches import WriteCall

_TIMEOUT_S_MAX = 3_600


class LimitsByTimeout:
    """The limits of one stream. A short timeout can expire on an idle node, and so says nothing about a
    longer one."""

    __slots__ = ("_limits",)

    def __init__(self) -> None:
        self._limits = defaultdict[int, BatchLimits](BatchLimits)

    def of(self, first: WriteCall) -> BatchLimits:
        """Returns the limits of a batch that begins with this call."""
        return self._limits[int(1000 * min(first.timeout_s, _TIMEOUT_S_MAX)).bit_length()]


class BatchLimits:
    """What the last write batches with similar timeouts have shown."""

    __slots__ = ("_is_refused", "_last_s", "_latency_s", "calls_max")

    def __init__(self) -> None:
        self.calls_max = BATCH_COMMANDS_MAX
        self._latency_s = self._last_s = 0.0
        """The shorter of the last two latencies, so that an election does not count."""
        self._is_refused = False
        """From an OVERLOADED until the queue fits in a batch."""

    def note(self, *, executed: int, resent: int, took_s: float) -> None:
        """Adapts to a response, in which `resent` commands have failed with TOO_MUCH_WORK."""
        self._latency_s, self._last_s = min(took_s, self._last_s), took_s
        self.calls_max = max(1, executed) if resent else max(self.calls_max, executed + executed // 4 + 1)

    def note_overload(self, calls: int) -> None:
        """Adapts to a batch that has failed with OVERLOADED. The batches of all clients share one queue."""
        self.calls_max, self._is_refused = max(1, calls // 2), True

    def note_timeout(self, calls: int) -> None:
        """Adapts to a batch whose calls have all timed out. A node may still be working on it.

        Such a batch gives no latency sample, so the estimate backs off until a response arrives in time.
        """
        self.calls_max = max(1, calls // 4)
        self._latency_s = min(max(0.01, 2 * self._latency_s), 60)
        self._last_s = max(self._last_s, self._latency_s)

    def drop_late(self, queue: deque[WriteCall], calls_max: int, now_s: float) -> int:
        """Removes and counts the oldest calls that would probably time out in flight, or be refused. They are
        left to time out. The last batch of a queue is always sent."""
        count = len(queue)
        self._is_refused &= count > calls_max
        while len(queue) > calls_max and queue[0].ends_at_s - now_s < self._needed_s(queue[0].timeout_s):
            queue.popleft()
        return count - len(queue)

    def _needed_s(self, timeout_s: float) -> float:
        return 0.75 * timeout_s if self._is_refused else min(3 * self._latency_s, timeout_s / 2)
