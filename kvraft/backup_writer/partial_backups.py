"""Scheduled backups of the available cells, while a complete backup is impossible.

The leases that coordinate complete backups are in cell 0, which may be the cell that is down. A partial
backup is therefore written by the leader of the first available cell, and is due by the times in its own
backup directory.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import structlog

from kvraft.backup.cell_set import CellSet
from kvraft.backup.directory import BackupDirectory, history_of
from kvraft.backup.errors import BackupError
from kvraft.backup.origin import Origin
from kvraft.backup.retention import Retention
from kvraft.backup.schedule import DONE
from kvraft.backup_writer import backup_files, blocking
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest
from kvraft.machine import keys, leases
from kvraft.machine.cells import directory
from kvraft.node.serving import Serving
from kvraft.rpc.cluster.backups import encoded_parts
from kvraft.storage.interfaces import Identity

logger = structlog.get_logger(__name__)

OUTAGE_CHECKS = 3
"""A cell must be unavailable in this many consecutive checks, so that an election causes no backup."""


class PartialBackups:
    """One node's part. Every method raises BackupError, OSError, RequestError and StorageError."""

    def __init__(
        self,
        node: Serving,
        identity: Identity,
        shelf: BackupDirectory,
        *,
        interval: timedelta,
        retention: Retention,
        retry_s: float,
        read_key: Callable[[], Awaitable[bytes | None]],
    ) -> None:
        self._node = node
        self._identity = identity
        self._shelf = shelf
        self._read_key = read_key
        self._interval = interval
        self._retention = retention
        self._retry = timedelta(seconds=retry_s)
        self._outage_checks = 0
        self._not_before: datetime | None = None
        """Also holds if `backup_partial_command` moves the backup away."""
        self.latest: datetime | None = None
        """The time of the newest partial backup in the directory."""

    async def due(self) -> list[int]:
        """Returns the unavailable cells if this node has to back up the others now."""
        missing = await self._missing() if await self._may_be_due() else []
        self._outage_checks = self._outage_checks + 1 if missing else 0
        return missing if self._outage_checks >= OUTAGE_CHECKS else []

    async def make(self, missing: Sequence[int], key: bytes | None) -> Path:
        """Backs up every cell but the missing ones."""
        cells, partial_id, time = self._node.cells, backup_files.new_id(), self._now()
        self._not_before = time + self._retry
        streams = {
            cell_id: encoded_parts(self._node, self._identity, partial_id)
            if cell_id == cells.cell_id
            else cells.links.backup(cell_id, partial_id)
            for cell_id in self._cell_ids()
            if cell_id not in missing
        }
        path = await backup_files.save_partial(
            self._shelf, time, key, partial_id=partial_id, streams=streams, missing=missing
        )
        self._not_before, self.latest = time + self._interval, time
        logger.warning("partial backup created", file=str(path), missing_cells=list(missing))
        return path

    async def prune(self) -> None:
        """Deletes the partial backups that the retention policy no longer needs. Those that may be another
        cluster's displace none of this one's, and are deleted only when they are overdue."""
        paths = await blocking.call(self._shelf.partial_backups)
        self.latest = max(paths, default=None)
        if not paths or not self._node.cells.is_sharded:
            return
        held = {time: await blocking.call(_cells_in, path) for time, path in paths.items()}
        own = {time: held[time] for time in await self._own(paths)}
        complete, now = await self._complete(), self._now()
        outdated = partial(
            self._retention.outdated_partial, complete=complete, now=now, interval=self._interval
        )
        oldest_kept = now - self._retention.longest(self._interval)
        overdue = [time for time in outdated(held) if time not in own and time < oldest_kept]
        for time in (*outdated(own), *overdue):
            await blocking.call(self._shelf.delete, paths[time])
            logger.info("old backup deleted", file=str(paths[time]))

    async def _own(self, paths: Mapping[datetime, Path]) -> list[datetime]:
        """Returns the times of the backups that hold this cell's current history. The deployment cannot
        identify them, because only the file of cell 0 records it."""
        own_id = Origin.of(self._node.members.origin, self._identity.cluster_id).history_id
        history = partial(history_of, key=await self._read_key(), cell_id=self._node.cells.cell_id)
        return await blocking.call(lambda: [time for time in paths if history(paths[time]) == own_id])

    async def _may_be_due(self) -> bool:
        node, now = self._node, self._now()
        if not (node.leads and node.cells.is_sharded):
            return False
        if self._not_before is not None and now < self._not_before:
            return False
        paths = await blocking.call(self._shelf.partial_backups)
        times = [*await self._own(paths), *await self._complete()]
        return not any(now - self._interval < time <= now for time in times)

    async def _missing(self) -> list[int]:
        """Returns the unavailable cells, unless the backup is the task of an earlier cell."""
        cells, missing = self._node.cells, []
        for cell_id in self._cell_ids():
            if await cells.probe(cell_id) is None:
                missing.append(cell_id)
            elif cell_id < cells.cell_id:
                return []
        return [] if cells.cell_id in missing else missing

    async def _complete(self) -> list[datetime]:
        """Returns the times of its own complete backups here, and of the last one if it is elsewhere."""
        cells, times = self._node.cells, await self._own(await blocking.call(self._shelf.backups))
        found = await cells.optional(
            0, lambda: cells.read_rows(0, ReadRowsRequest(keys=[keys.lease_key(DONE)]))
        )
        if found is not None and found.rows[0].value:
            lease = leases.Lease.of_row(DONE, found.rows[0].value)
            done = datetime.fromtimestamp((lease.expires_ms - lease.ttl_ms) / 1_000, UTC)
            if not any(done - self._interval < time <= done for time in times):
                times.append(done)
        return times

    def _cell_ids(self) -> list[int]:
        return [cell.cell_id for cell in directory.live_cells(self._node.cells.shard_map())]

    def _now(self) -> datetime:
        return datetime.fromtimestamp(self._node.time_ms() / 1_000, UTC)


def _cells_in(path: Path) -> Collection[int]:
    try:
        return CellSet.read(path).digests.keys()
    except BackupError:  # it restores no cell
        return ()
