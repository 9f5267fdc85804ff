"""Finds the users and groups with the most data, by scanning one node's rows.

The scan runs in a thread, so that reads from the disk do not block the event loop, and takes a bounded share
of the CPU. It renews its read snapshot regularly, because an old one keeps LMDB from reusing pages. Memory
holds only the owners of one slot and the largest so far.
"""

from __future__ import annotations

import heapq
import time
from collections import Counter, defaultdict
from collections.abc import AsyncGenerator
from functools import partial

from kvraft.api.shards import SLOTS_PER_SHARD
from kvraft.machine import shards
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.keys import RowKind
from kvraft.node.reads.views import Views
from kvraft.node.scans import paced
from kvraft.storage.interfaces import StateReader
from kvraft.storage.state.sizes import KINDS, kind_of
from kvraft.v1 import cluster_pb2

SLICE_ROWS, SLICE_BYTES = 500, 1 << 20
"""Limits of one step, which takes about a millisecond."""
CPU_SHARE = 0.2
SNAPSHOT_S = 0.5
"""The lifetime of a read snapshot, and the interval of progress reports."""

_IS_GROUP: dict[int, bool] = {
    RowKind.USER: False,
    RowKind.BODY: False,
    RowKind.KEYS: False,
    RowKind.GROUP: True,
    RowKind.GROUP_HISTORY: True,
}


class LargestOwners:
    """The state of one scan."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._position, self._end = keys.OWNED
        self._slot = 0
        self._in_slot: defaultdict[tuple[bool, str], Counter[int]] = defaultdict(Counter)
        """Bytes by kind of the owners in the current slot."""
        self._largest: dict[bool, list[tuple[int, str, Counter[int]]]] = {False: [], True: []}
        """Min-heaps of users and of groups."""
        self.is_done = False

    def step(self, state: StateReader) -> None:
        """Reads the next rows. Raises StorageError."""
        read_bytes = 0
        statuses = state.get(shards.TABLE)
        for number, (key, value) in enumerate(state.scan(self._position, self._end)):
            if number >= SLICE_ROWS or read_bytes >= SLICE_BYTES:
                self._position = key
                break
            read_bytes += len(value)
            if (slot := keys.slot_of_row(key)) != self._slot:
                self._rank_slot()
                self._slot = slot
            is_group = _IS_GROUP.get(key[3])
            # A shard in transit has only some of its rows here, so its owners are not counted.
            if is_group is not None and (
                not statuses or statuses[slot // SLOTS_PER_SHARD] in shards.COMPLETE
            ):
                self._in_slot[is_group, keys.owner_of_row(key)][kind_of(key)] += len(key) + len(value)
        else:
            self._rank_slot()
            self.is_done = True

    def response(self) -> cluster_pb2.ListLargestOwnersResponse:
        """Returns the progress, or the result."""
        if not self.is_done:
            return cluster_pb2.ListLargestOwnersResponse(progress=self._slot / keys.SLOTS)
        return cluster_pb2.ListLargestOwnersResponse(
            progress=1, done=True, users=self._ranked(is_group=False), groups=self._ranked(is_group=True)
        )

    def _rank_slot(self) -> None:
        """Adds the current slot's owners to the heaps. An owner's rows are all in one slot, so their sums are
        final."""
        for (is_group, owner_id), by_kind in self._in_slot.items():
            heap = self._largest[is_group]
            push = heapq.heappush if len(heap) < self._limit else heapq.heappushpop
            push(heap, (by_kind.total(), owner_id, by_kind))
        self._in_slot.clear()

    def _ranked(self, *, is_group: bool) -> list[cluster_pb2.OwnerSize]:
        return [
            cluster_pb2.OwnerSize(
                id=owner_id,
                size_bytes=size_bytes,
                bytes_by_kind={KINDS[kind]: each for kind, each in by_kind.items()},
            )
            for size_bytes, owner_id, by_kind in sorted(self._largest[is_group], reverse=True)
        ]


async def largest_owners(
    views: Views, limit: int
) -> AsyncGenerator[cluster_pb2.ListLargestOwnersResponse, None]:
    """Yields progress reports and then the result. Raises RequestError, StorageError."""
    scan = LargestOwners(limit)
    response = scan.response()
    while not response.done:
        with views.open() as view:
            until_s = time.monotonic() + SNAPSHOT_S
            while True:
                await paced(partial(scan.step, view), cpu_share=CPU_SHARE)
                if scan.is_done or time.monotonic() >= until_s:
                    break
        response = scan.response()
        yield response
