"""Lets a follower without clients apply entries in batches.

Applying twenty small entries together takes a fraction of the CPU time of applying each on arrival, because
the code and the rows stay in the CPU's caches. Nobody waits for that: a commit depends only on the follower's
log. A follower that has served a request recently expects the next, and applies each entry at once.
"""

from __future__ import annotations

from kvraft.raft import types
from kvraft.raft.progress import LONG_AGO_MS
from kvraft.raft.ready import Ready

BYTES_MAX = 16 << 10
"""A larger batch saves little more, and delays the acknowledgement of the next entries."""
SERVING_MS = 1_000
"""How long after a request the follower applies each entry at once."""


class FollowerBatches:
    """Decides when the next batch is due."""

    __slots__ = ("_interval_ms", "_serving_until_ms", "_size_bytes", "due_ms")

    def __init__(self, interval_ms: int) -> None:
        self._interval_ms = interval_ms
        self._serving_until_ms = LONG_AGO_MS
        self._size_bytes = 0
        """The size of the entries that have arrived since the last batch."""
        self.due_ms = LONG_AGO_MS
        """When the next batch is due at the latest. The first entry after a pause is therefore applied at
        once."""

    def is_due(self, now_ms: int) -> bool:
        """Returns whether the committed entries should be applied now."""
        return now_ms >= self.due_ms or now_ms < self._serving_until_ms or self._size_bytes >= BYTES_MAX

    def note_request(self, now_ms: int) -> None:
        """Records a client's request."""
        self._serving_until_ms = now_ms + SERVING_MS

    def note_ready(self, ready: Ready, now_ms: int) -> None:
        """Records the entries that arrive, and those that are applied."""
        if ready.committed:
            # After a full batch, more may be waiting, as on a follower that catches up.
            is_full = types.total_bytes(ready.committed) >= BYTES_MAX
            self.due_ms, self._size_bytes = now_ms if is_full else now_ms + self._interval_ms, 0
        if ready.entries:
            self._size_bytes += types.total_bytes(ready.entries)
