"""The leader's replication state and flow control for one follower.

The leader probes until it finds the last matching entry, and then pipelines entries within a window of
messages and bytes (dissertation 10.2). It sends a snapshot if the next entry has been compacted.
"""

from __future__ import annotations

from collections import deque
from enum import Enum

from kvraft.raft.settings import Settings
from kvraft.raft.types import Index, Standing


class ProgressMode(Enum):
    """How the leader replicates to a follower."""

    PROBE = "probe"
    """One AppendEntries at a time, until one is accepted."""
    REPLICATE = "replicate"
    """Pipelined within the window."""
    SNAPSHOT = "snapshot"
    """No AppendEntries until the snapshot transfer has ended."""


PROBE, REPLICATE, SNAPSHOT = ProgressMode
"""The members of an enum are slow to look up."""
RESENT_PROBE_BYTES_MAX = 16 << 10
"""The largest probe that is sent again with its entries."""
LONG_AGO_MS = -(1 << 62)
"""Earlier than any time. The timestamp of an event that has not occurred."""


class Progress:
    """One follower's nextIndex and matchIndex (figure 2), and its window.

    Invariants:

    - `match_index < next_index <= last log index + 1`.
    - `match_index`, `acknowledged_round` and `commit_sent` never decrease.
    - The window is empty except in REPLICATE mode. Its indexes ascend, and lie strictly between `match_index`
      and `next_index`.
    - `snapshot_index > 0` exactly in SNAPSHOT mode.
    """

    __slots__ = (
        "_inflight",
        "_inflight_bytes",
        "acknowledged_round",
        "advanced_ms",
        "commit_sent",
        "commit_wanted",
        "follows_commits",
        "is_distrusted",
        "is_stalled",
        "last_heard_ms",
        "match_index",
        "mode",
        "next_index",
        "probe_index",
        "probe_sent",
        "promise_end_ms",
        "snapshot_index",
        "snapshot_retry_ms",
        "standing",
    )

    def __init__(self, next_index: Index) -> None:
        self.match_index = Index(0)
        """ "index of highest log entry known to be replicated on server": durable there."""
        self.next_index = next_index
        """ "index of the next log entry to send to that server" """
        self.mode = PROBE
        self.is_distrusted = False
        """Whether the follower has sent an invalid message (`validation`). It does not count toward a commit
        until it accepts a probe."""
        self.is_stalled = False
        """Whether it has reported a stalled disk. In an idle cluster, `match_index` cannot show that."""
        self.standing = Standing.MEMBER
        """As last reported by the follower."""
        self.probe_sent = False
        """Pauses probing until the follower responds to the probe or to a heartbeat."""
        self.probe_index = Index(0)
        """The first index of a large probe. It may still be in transit, so its retries have no entries."""
        self.last_heard_ms = LONG_AGO_MS
        self.advanced_ms = 0
        """When the window last advanced, began to fill, or was checked for lost messages."""
        self.acknowledged_round = 0
        """The highest heartbeat round that this follower has acknowledged; at most `Leader.round`."""
        self.promise_end_ms = LONG_AGO_MS
        """Until when the follower withholds its vote, on the leader's boot clock (`lease`)."""
        self.commit_sent = Index(0)
        """The highest commit index sent to this follower."""
        self.commit_wanted = Index(0)
        """Commits up to this index are sent to the follower at once."""
        self.follows_commits = False
        """Whether each commit is sent at once, unless entries in flight will lead to sending it."""
        self.snapshot_index = Index(0)
        """The index of the snapshot in flight. Later entries must not be compacted, or the follower would
        need another snapshot."""
        self.snapshot_retry_ms: int | None = None
        """When to retry a failed transfer; None during a transfer."""
        self._inflight: deque[tuple[Index, int]] = deque()
        self._inflight_bytes = 0

    @property
    def has_inflight(self) -> bool:
        return bool(self._inflight)

    @property
    def is_awaited(self) -> bool:
        """Whether clients of the follower wait for entries that it has not been sent."""
        return self.follows_commits or self.commit_wanted >= self.next_index

    def may_send(self, settings: Settings) -> bool:
        """Returns whether flow control allows another AppendEntries."""
        if self.mode is REPLICATE:
            return (
                len(self._inflight) < settings.inflight_messages_max
                and self._inflight_bytes < settings.inflight_bytes_max
            )
        return self.mode is PROBE and not self.probe_sent

    def sent(self, last_index: Index, size_bytes: int, now_ms: int) -> None:
        """Records an AppendEntries that ends with `last_index` as in flight."""
        if self.mode is PROBE:
            self.probe_sent = True
            if size_bytes > RESENT_PROBE_BYTES_MAX:
                self.probe_index = self.next_index
            return
        if not self._inflight:
            self.advanced_ms = now_ms
        self._inflight.append((last_index, size_bytes))
        self._inflight_bytes += size_bytes
        self.next_index = Index(last_index + 1)

    def accepted(self, match_index: Index, now_ms: int) -> bool:
        """Records that the follower's log is durable up to `match_index`, and returns whether that is higher
        than before. A response below the probed index is stale and does not end the probe, because it would
        move `next_index` back."""
        while self._inflight and self._inflight[0][0] <= match_index:
            self.free_first_inflight()
        self.advanced_ms = now_ms
        self.next_index = max(self.next_index, Index(match_index + 1))
        has_advanced = match_index > self.match_index
        self.match_index = max(self.match_index, match_index)
        if (self.mode is PROBE and self.next_index == match_index + 1) or (
            self.mode is SNAPSHOT and self.match_index >= self.snapshot_index
        ):
            self.become_replicate()
        return has_advanced

    def refused(self, rejected_index: Index, next_index: Index) -> None:
        """Notes that the follower lacks the leader's entry at `rejected_index`. Ignores stale rejections."""
        if rejected_index <= self.match_index:
            return
        next_index = Index(max(self.match_index + 1, min(rejected_index, next_index)))
        if self.mode is REPLICATE:
            self.become_probe(next_index)
        elif self.mode is PROBE and rejected_index == self.next_index - 1:
            self.next_index = next_index
            self.probe_sent = False

    def free_first_inflight(self) -> None:
        """Removes the oldest message from the window."""
        _, size_bytes = self._inflight.popleft()
        self._inflight_bytes -= size_bytes

    def distrust(self) -> None:
        """Excludes the follower from commits, and probes it again."""
        self.is_distrusted = True
        if self.mode is not SNAPSHOT:
            self.become_probe(Index(self.match_index + 1))

    def become_probe(self, next_index: Index) -> None:
        """Stops pipelining, and searches for the last matching entry from `next_index - 1` back."""
        self._clear(PROBE)
        self.next_index = next_index

    def become_replicate(self) -> None:
        """Starts pipelining after `match_index`, which the follower has just confirmed."""
        self._clear(REPLICATE)
        self.is_distrusted = False
        self.next_index = Index(self.match_index + 1)

    def become_snapshot(self, snapshot_index: Index) -> None:
        """Suspends AppendEntries during a snapshot transfer."""
        self._clear(SNAPSHOT)
        self.snapshot_index = snapshot_index

    def _clear(self, mode: ProgressMode) -> None:
        self.mode = mode
        self.probe_sent = False
        self.probe_index = self.snapshot_index = Index(0)
        self.snapshot_retry_ms = None
        self._inflight.clear()
        self._inflight_bytes = 0
