"""The latest committed entries, in memory.

The rewrite after an erasure empties a node's log at any moment, also on the next leader. With this copy the
archive has no gap then, and neither rewrites nor compaction ever wait for the archive's store.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Sequence

from kvraft.raft.types import Entry

BYTES_MAX = 64 << 20
AGE_S_MAX = 60.0
_ENTRY_OVERHEAD_BYTES = 300
"""Of its Python objects."""


class RecentEntries:
    """Consecutive entries, bounded in size and age."""

    def __init__(self) -> None:
        self._batches = deque[tuple[float, int, Sequence[Entry]]]()
        """The monotonic time, the size and the entries of each `add`."""
        self._size_bytes = self._next_index = 0

    def add(self, entries: Sequence[Entry]) -> None:
        """Takes the next committed entries, of which there is at least one."""
        if entries[0].index != self._next_index:  # after a snapshot
            self._batches.clear()
            self._size_bytes = 0
        self._next_index = entries[-1].index + 1
        size_bytes = sum(len(entry.data) + _ENTRY_OVERHEAD_BYTES for entry in entries)
        self._batches.append((time.monotonic(), size_bytes, entries))
        self._size_bytes += size_bytes
        while self._size_bytes > BYTES_MAX:
            self._size_bytes -= self._batches.popleft()[1]

    def expire(self) -> None:
        """Drops the entries that are too old."""
        oldest_s = time.monotonic() - AGE_S_MAX
        while self._batches and self._batches[0][0] < oldest_s:
            self._size_bytes -= self._batches.popleft()[1]

    def between(self, first: int, last: int) -> list[Entry]:
        """Returns those of the entries `first` to `last` that are held."""
        found: list[Entry] = []
        for _, _, entries in reversed(self._batches):
            if entries[-1].index < first:
                break
            found += (entry for entry in reversed(entries) if first <= entry.index <= last)
        return found[::-1]
