"""A busy leader sends to a majority at once, and to the others periodically ("thrifty", Moraru et al. 2013).

A message costs about the same with one small entry as with ten, and the leader waits only for a majority. So
shortly after a broadcast, it sends only to the followers that formed the last majority. The others receive
one batch within `Settings.thrift_ms`, which is also the one-time delay if a fast follower stops responding.
Each broadcast selects the fastest followers again.

Safety is unaffected: a deferred message is equivalent to one that the network has delayed.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from kvraft.raft.progress import LONG_AGO_MS
from kvraft.raft.types import NodeId

NEVER_MS = -LONG_AGO_MS
BYTES_MAX = 4 << 10
"""With more in flight, no follower is skipped: entries dominate the cost, and the fastest is busy
applying."""


class Thrift:
    """Selects the followers to defer, for one increasing sequence: log indexes or heartbeat rounds. Each has
    its own instance, because the follower with the fastest disk need not be the nearest.

    Invariant: followers are deferred only while `due_ms` is set, which is at most one interval ahead.
    """

    __slots__ = ("_broadcast_ms", "_fastest", "_interval_ms", "_number", "due_ms")

    def __init__(self, interval_ms: int) -> None:
        self._interval_ms = interval_ms
        self._fastest: Collection[NodeId] = ()
        self._number = 0
        self._broadcast_ms = LONG_AGO_MS
        self.due_ms = NEVER_MS
        """When the deferred messages must be sent; `NEVER_MS` if there are none."""

    def choose_deferred(self, number: int, now_ms: int, size_bytes: int = 0) -> None:
        """Decides whether to defer or to broadcast, given the latest index or round and the bytes in
        flight."""
        is_new, self._number = number > self._number, number
        if (
            is_new
            and size_bytes <= BYTES_MAX
            and self._fastest
            and now_ms < self._broadcast_ms + self._interval_ms
        ):
            self.due_ms = min(self.due_ms, now_ms + self._interval_ms)
        elif is_new or now_ms >= self.due_ms:
            self._broadcast_ms, self.due_ms = now_ms, NEVER_MS

    def defers(self, peer: NodeId) -> bool:
        """Returns whether messages to a follower are deferred."""
        return self.due_ms != NEVER_MS and peer not in self._fastest

    def acknowledged(self, number: int, reached: Mapping[NodeId, int]) -> None:
        """Records the majority that has acknowledged `number` first."""
        self._fastest = [node for node, position in reached.items() if position >= number]
