"""The latency of this node's disk, and how it compares with the other voters'.

Timeouts around a write grow with it, so that slow disks cause slow service and no outage. It is a fault only
if another voter is several times faster: there is no better place for leadership or callers otherwise.

A slow leader's successor may turn just as slow, if leading is the cause. It therefore *inherits* that
latency, and does not count it as a reason to hand over again. Latencies are in milliseconds, and 0 means
unknown.
"""

from __future__ import annotations

from collections.abc import Iterable

from kvraft.raft.messages import Heartbeat
from kvraft.raft.settings import SLOW_FACTOR

SLOW_MS_MIN = 40
HOLD_MS = 5_000
"""How long a slow write counts although later ones are fast."""
LATENCY_MS_MAX = 10_000
"""Timeouts follow the latency up to this."""
INHERITED_MS_MIN, INHERITED_MS_MAX = 10_000, 600_000
"""How long an inherited latency lasts. The maximum applies while the leader is about as slow."""


def is_slower(latency_ms: int, other_ms: int) -> bool:
    """Returns whether a latency is noticeable, and several times another one that is known."""
    return other_ms > 0 and latency_ms >= max(SLOW_MS_MIN, SLOW_FACTOR * other_ms)


class DiskLatency:
    """The latencies that one replica knows."""

    def __init__(self) -> None:
        self.finished_ms = 1
        """That of the slowest recent write."""
        self.own_ms = 1
        """The same, or the age of the unfinished write if that is greater."""
        self.others_ms = 0
        """The lowest `own_ms` of the other voters. On a follower, it may also be its own."""
        self.inherited_ms = 0
        self._held_until_ms = self._followed_ms = 0

    @property
    def slack_ms(self) -> int:
        """The extension of a timeout that spans a commit or an election, which take several writes."""
        return SLOW_FACTOR * min(self.finished_ms - 1, LATENCY_MS_MAX)

    @property
    def fastest_ms(self) -> int:
        return min(self.own_ms, self.others_ms or self.own_ms)

    @property
    def voters_ms(self) -> int:
        """The latency that a candidate can expect of its voters."""
        return min(self.others_ms or self.finished_ms, LATENCY_MS_MAX)

    @property
    def expected_ms(self) -> int:
        """The latency that a leader can expect of its successor."""
        return min(max(self.inherited_ms, self.voters_ms), LATENCY_MS_MAX)

    def note_write(self, latency_ms: int, now_ms: int) -> None:
        """Records a finished write."""
        if 2 * latency_ms >= self.finished_ms or now_ms >= self._held_until_ms:
            self.finished_ms, self._held_until_ms = max(1, latency_ms), now_ms + HOLD_MS

    def note_heartbeat(self, heartbeat: Heartbeat) -> None:
        """Records the leader's report."""
        self.others_ms = heartbeat.fastest_disk_ms
        self.inherited_ms = heartbeat.disk_ms if is_slower(heartbeat.disk_ms, self.own_ms) else 0

    def update(self, now_ms: int, unfinished_ms: int, followers_ms: Iterable[int] | None) -> None:
        """Must be called often. `followers_ms` are the voters' reports, or None unless this node leads."""
        self.own_ms = max(self.finished_ms, unfinished_ms)
        if followers_ms is None:
            self._followed_ms = now_ms
            return
        self.others_ms = min(filter(None, followers_ms), default=0)
        is_faster = is_slower(self.inherited_ms, self.own_ms)
        if now_ms - self._followed_ms >= (INHERITED_MS_MIN if is_faster else INHERITED_MS_MAX):
            self.inherited_ms = 0
