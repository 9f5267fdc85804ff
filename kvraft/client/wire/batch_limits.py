"""Keeps a client's write batches useful when it has more calls than the cluster can apply.

The oldest call of a long queue is about to time out, so sending in order would apply only writes that nobody
waits for. And a node applies only the start of a batch of expensive commands, but validates and logs all.
"""

from __future__ import annotations

from kvraft.api.limits import BATCH_COMMANDS_MAX
from kvraft.client.wire.batches import WriteCall


class BatchLimits:
    """What the last write batches of one stream have shown."""

    __slots__ = ("_last_s", "_latency_s", "calls_max")

    def __init__(self) -> None:
        self.calls_max = BATCH_COMMANDS_MAX
        self._latency_s = self._last_s = 0.0
        """The shorter of the last two latencies, so that an election does not count."""

    def note(self, *, executed: int, resent: int, took_s: float) -> None:
        """Adapts to a response, in which `resent` commands have failed with TOO_MUCH_WORK."""
        self._latency_s, self._last_s = min(took_s, self._last_s), took_s
        self.calls_max = max(1, executed) if resent else max(self.calls_max, executed + executed // 4 + 1)

    def note_overload(self, calls: int) -> None:
        """Adapts to a batch that has failed with OVERLOADED. The batches of all clients share one queue."""
        self.calls_max = max(1, calls // 2)

    def is_late(self, call: WriteCall, now_s: float) -> bool:
        """Returns whether a queued call would probably time out in flight. It is then left to time out."""
        return call.ends_at_s - now_s < min(3 * self._latency_s, call.timeout_s / 2)
