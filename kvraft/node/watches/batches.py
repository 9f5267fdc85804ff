"""Changes that all their watches share, so that a watch costs the same for one change as for 10,000."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from functools import cached_property
from operator import itemgetter
from typing import NamedTuple

from kvraft.machine.keys import KV
from kvraft.node.watches.watched_keys import RowRange
from kvraft.storage.interfaces import NOT_KEPT, Change

BATCH_BYTES_MAX = 256 << 10
"""A larger revision has a batch of its own."""
CHANGE_OVERHEAD_BYTES = 400
"""The memory of a change in a batch, apart from its key and rows."""

_END = itemgetter(1)


class SortedKeys(NamedTuple):
    """The keys of some changes in ascending order, and the position of each change in its batch."""

    keys: list[bytes]
    positions: list[int]


class Batch:
    """Consecutive whole revisions. It does not change after its first use."""

    def __init__(self) -> None:
        self.changes: list[Change] = []
        self.revisions: list[int] = []
        """The revision of each change."""
        self.size_bytes = 0
        self.encoded: dict[object, dict[int, bytes]] = {}
        """A cache for the services: by encoding and position, the event of a change."""

    @cached_property
    def by_kind(self) -> tuple[SortedKeys, SortedKeys]:
        """The puts and the deletes."""
        keys = [change[0] for change in self.changes]
        kinds = SortedKeys([], []), SortedKeys([], [])
        for position in sorted(range(len(keys)), key=keys.__getitem__):
            kind = kinds[self.changes[position][1] is None]
            kind.keys.append(keys[position])
            kind.positions.append(position)
        return kinds

    @cached_property
    def without_previous(self) -> set[int]:
        """The positions of the changes of keys whose previous values the node has not kept."""
        return {
            at for at, (key, _, previous) in enumerate(self.changes) if previous == NOT_KEPT and key[:1] == KV
        }

    def select(self, ranges: Sequence[RowRange], kinds: tuple[bool, bool], first: int) -> Sequence[int]:
        """Returns the positions of a watch's changes in ascending order. `ranges` are sorted and disjoint,
        `kinds` says whether puts and deletes are wanted, and `first` is the first wanted revision."""
        found: list[int] = []
        for is_wanted, (keys, positions) in zip(kinds, self.by_kind, strict=True):
            end = 0 if is_wanted else len(keys)
            while end < len(keys) and (at := bisect_right(ranges, keys[end], key=_END)) < len(ranges):
                begin = bisect_left(keys, ranges[at][0], end)
                end = bisect_left(keys, ranges[at][1], begin)
                found += positions[begin:end]
        found.sort()
        del found[: bisect_left(found, bisect_left(self.revisions, first))]
        # Thousands of streams may each hold one while they wait for their readers.
        is_contiguous = found and found[-1] - found[0] < len(found)
        return range(found[0], found[-1] + 1) if is_contiguous else array("I", found)


def extend_batches(batches: list[Batch], revisions: Sequence[tuple[int, Sequence[Change]]]) -> None:
    """Appends revisions to unused batches, and begins another whenever the last has no room."""
    for revision, changes in revisions:
        size_bytes = CHANGE_OVERHEAD_BYTES * len(changes)
        for key, row, previous in changes:
            size_bytes += len(key) + len(row or b"") + len(previous or b"")
        if not batches or batches[-1].size_bytes + size_bytes > BATCH_BYTES_MAX:
            batches.append(Batch())
        batch = batches[-1]
        batch.changes += changes
        batch.revisions += [revision] * len(changes)
        batch.size_bytes += size_bytes
