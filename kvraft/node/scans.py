"""Scans a node's state for damage in the background: on a schedule, on request and before a move.

A scan consumes a read snapshot, as a backup does, which verifies its pages, its checksums and its digest. The
account of jobs therefore limits its disk space. It then reads the watch history.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial

import structlog

from kvraft.api import errors
from kvraft.node.cells.local_node import LocalNode
from kvraft.storage.errors import DamagedStateError, StorageError
from kvraft.storage.interfaces import StateStore
from kvraft.storage.shard_digests import ShardDigests

CPU_SHARE, MOVE_CPU_SHARE = 0.1, 0.4
SLICE_ROWS, SLICE_BYTES = 200, 1 << 20
"""Limits of one step, which takes less than a millisecond."""

_log = structlog.get_logger(__name__)


async def paced(step: Callable[[], None], *, cpu_share: float = CPU_SHARE, in_thread: bool = True) -> None:
    """Runs a step of a scan, and sleeps in proportion to its CPU time, which keeps that to `cpu_share`."""

    def timed() -> float:
        began_s = time.thread_time()
        step()
        return time.thread_time() - began_s

    await asyncio.sleep((await asyncio.to_thread(timed) if in_thread else timed()) * (1 / cpu_share - 1))


class Scan:
    """The progress of one scan."""

    def __init__(self, *, by_shard: bool = False) -> None:
        """`by_shard` also establishes `StateStore.shard_digests`."""
        self.by_shard = by_shard
        self.restart()

    def restart(self) -> None:
        self.rows = self.size_bytes = self.revision = 0
        self.is_read = False

    def read(self, rows: Iterator[tuple[bytes, bytes]], digests: ShardDigests) -> None:
        """Reads the next rows. Raises StorageError."""
        until_rows, until_bytes = self.rows + SLICE_ROWS, self.size_bytes + SLICE_BYTES
        for key, value in rows:
            self.rows, self.size_bytes = self.rows + 1, self.size_bytes + len(key) + len(value)
            if self.by_shard:
                digests.replace(key, value, None)
            if self.rows >= until_rows or self.size_bytes >= until_bytes:
                return
        self.is_read = True

    def read_history(self, store: StateStore, last_revision: int) -> None:
        """Reads the next revisions of the watch history. Raises StorageError."""
        revisions = store.read_history(max(self.revision, store.history.oldest_revision))
        self.revision = 1 + (revisions[-1][0] if revisions else last_revision)


class Scans:
    """The scans of one node, which run one at a time."""

    def __init__(self, node: LocalNode) -> None:
        self._node = node
        self._lock = asyncio.Lock()
        self.verified_s = time.time()
        """When the last scan that found no damage began, in Unix time. The server stores it."""

    async def run(self, scan: Scan) -> None:
        """Returns if the state is sound. Raises RequestError, and fences the node if it is damaged."""
        async with self._lock:
            _log.info("scanning the state", for_move=scan.by_shard)
            try:
                while not await self._attempt(scan):
                    scan.restart()
            except StorageError as error:
                self._node.fail(error)
                await asyncio.sleep(0)  # lets the fence close
                raise (
                    errors.diverged() if isinstance(error, DamagedStateError) else errors.shutting_down()
                ) from error
        if self._node.refusal is not None:
            raise errors.diverged()

    async def _attempt(self, scan: Scan) -> bool:
        """Returns False if a rewrite or a snapshot has replaced the files. Reading on would keep the old
        ones, with the data of erased users."""
        replica, began_s = self._node.replica, time.time()
        files, changes, scanned = replica.store.read_snapshots, ShardDigests(), ShardDigests()

        def begin() -> None:
            if scan.by_shard:
                replica.store.shard_digests = changes

        with contextlib.closing(await self._node.moment(begin)) as view:
            read = partial(scan.read, view.consume(), scanned)
            while not scan.is_read and replica.store.read_snapshots is files:
                await paced(read, cpu_share=MOVE_CPU_SHARE if scan.by_shard else CPU_SHARE)
        # Damage in the watch history is no reason to stop a node that has no substitute.
        last_revision = replica.machine.revision if len(self._node.members.voters) > 1 else -1
        while replica.store.read_snapshots is files:
            if scan.revision > last_revision:
                changes.complete(scanned)
                self.verified_s = began_s
                replica.scan_results.note(view.applied.index, 0)
                return True
            await paced(partial(scan.read_history, replica.store, last_revision), in_thread=False)
        return False
