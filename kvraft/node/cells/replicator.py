"""The leaders' tasks that keep shared data up to date in every cell."""

from __future__ import annotations

from collections.abc import AsyncIterator
from itertools import islice

from kvraft.api.errors import RequestError
from kvraft.internal.v1.cell_pb2 import CellCommand, StateRow
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest
from kvraft.internal.v1.row_pb2 import RevocationRow
from kvraft.machine import keys as machine_keys
from kvraft.machine import leases, shards
from kvraft.machine.cells import copies, directory, earlier_keys, erasure_notices
from kvraft.machine.keys import prefix_end
from kvraft.machine.machine import read_memory
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import calendar_time, fingerprints, keys
from kvraft.machine.users.queues import outcomes
from kvraft.node import lease_batches
from kvraft.node.cells.host import Host, apply
from kvraft.storage.interfaces import StateReader

REVOCATIONS_MAX = 200
"""The most records in one command. A new logout waits for at most one such command."""
LEASES_MAX = 5_000
"""The most leases that one poll looks up."""
TRACES_MAX = 128
"""The most fingerprint rows in one command, which then has at most 256 KiB."""
KEYS_AT_ONCE = 500
_DIGEST_BYTES = 16
_KEPT = revocations.KEPT_INDEX, prefix_end(revocations.KEPT_INDEX)


def auth_copy(state: StateReader) -> CellCommand:
    """Returns the command that copies the auth rows of cell 0."""
    return CellCommand(
        copy_auth={"rows": [StateRow(key=key, value=row) for key, row in state.scan(*copies.AUTH_ROWS)]}
    )


class Replicator:
    """Sends what has changed in cell 0 to one cell. A new leader sends everything again."""

    def __init__(self, host: Host, cell_id: int) -> None:
        self._host = host
        self._cell_id = cell_id
        self._version = self._notice_revision = 0
        self._auth_version: tuple[int, bytes | None] | None = None

    async def replicate(self) -> bool:
        """Sends the auth rows, erasure notice and map, each if it has changed. Returns whether any had.
        Raises RequestError."""
        state, commands = self._host.state, []
        shard_map, auth_version = directory.read(state), copies.auth_version(state)
        if auth_version != self._auth_version:
            commands.append(auth_copy(state))
        if (notice := erasure_notices.notice(state)).revision != self._notice_revision:
            commands.append(CellCommand(copy_erasure_notice=notice))
        if shard_map.version != self._version:
            commands.append(CellCommand(copy_map=shard_map))
        if not commands:
            return False
        await apply(self._host, self._cell_id, *commands)
        self._version, self._auth_version = shard_map.version, auth_version
        self._notice_revision = notice.revision
        return True


class Revocations:
    """Sends a cell's revocation records to one other cell, newest first. A new leader sends all again.

    They bypass the outbox, so neither a hold nor an outage of a third cell delays them. Records received from
    other cells are sent too, in case their origin fails. That ends, because merging a known record writes
    nothing."""

    def __init__(self, host: Host, cell_id: int) -> None:
        self._host = host
        self._cell_id = cell_id
        self._start = keys.REVOCATION_INDEX
        """The index key from which records may have been written since the last command."""
        self._sent: dict[bytes, bytes] = {}
        """The records from there on that have been sent, by index key."""
        self._backlog: list[tuple[bytes, bytes]] = []
        """The earlier ranges of the index that have not been sent, newest first."""
        self._sent_ms: int | None = None
        """The replicated time of the last call that succeeded."""

    async def send(self) -> bool:
        """Sends one batch of records, newest first, so that a backlog does not delay a new logout. Returns
        whether there were any. Raises RequestError."""
        state, records, backlog = self._host.state, dict[bytes, bytes](), []
        clock_ms = read_memory(state)[1]
        if self._sent_ms is None or clock_ms - self._sent_ms > calendar_time.RETENTION_MS // 2:
            # Records that were never sent may have left the index.
            self._backlog = [each for each in self._backlog if each[0] != _KEPT[0]] + [_KEPT]
        for start, end in ((self._start, prefix_end(keys.REVOCATION_INDEX)), *self._backlog):
            for key, _ in state.scan(start, end, reverse=True):
                if len(records) == REVOCATIONS_MAX:
                    backlog.append((start, key + b"\0"))
                    break
                row = state.get(keys.REVOCATION + key[-_DIGEST_BYTES:])
                if row is not None and row != self._sent.get(key):
                    records[key] = row
        if records:
            now_key = keys.REVOCATION_INDEX + clock_ms.to_bytes(8)
            rows = [
                StateRow(key=key[-_DIGEST_BYTES:], value=_corrected(state, row))
                for key, row in records.items()
            ]
            await apply(self._host, self._cell_id, CellCommand(merge_revocations={"rows": rows}))
            # More records may be written at this same time, and `_sent` distinguishes the new ones.
            self._start = now_key
            self._sent = {
                key: row for key, row in (self._sent | records).items() if now_key <= key < _KEPT[0]
            }
        self._backlog, self._sent_ms = backlog, clock_ms
        return bool(records)


def _corrected(state: StateReader, row: bytes) -> bytes:
    """Returns a record without the times of a fast clock, which would log its user out again."""
    if not calendar_time.read(state).step_ms:
        return row
    return revocations.corrected(state, RevocationRow.FromString(row)).SerializeToString(deterministic=True)


class Fingerprints:
    """Sends this cell's fingerprints to the destination of a move."""

    def __init__(self, host: Host, cell_id: int) -> None:
        self._host = host
        self._cell_id = cell_id
        self._sent: dict[bytes, bytes] = {}

    async def send(self) -> None:
        """Sends the rows that have changed since the last call. Raises RequestError."""
        state = self._host.state
        current = [
            *fingerprints.rows(state, read_memory(state)[1]),
            *state.scan(outcomes.START, outcomes.START + b"\0"),
        ]
        rows = [row for row in current if self._sent.get(row[0]) != row[1]]
        for first in range(0, len(rows), TRACES_MAX):
            chunk = rows[first : first + TRACES_MAX]
            merged = [StateRow(key=key, value=row) for key, row in chunk]
            await apply(self._host, self._cell_id, CellCommand(merge_traces={"rows": merged}))
            self._sent.update(chunk)


class EarlierKeys:
    """Sends the filter of `earlier_keys` to every cell, and withdraws it when it is no longer needed."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._bloom: bytes | None = None
        self._sent: set[int] = set()

    async def send(self) -> bool:
        """Always returns False. Raises RequestError if a cell failed, after trying the others."""
        host = self._host
        is_needed = earlier_keys.are_remembered(host.state, read_memory(host.state)[1])
        if self._bloom is None or bool(self._bloom) != is_needed:
            self._bloom, self._sent = await self._build() if is_needed else b"", set()
        failure = None
        for cell_id in sorted({cell.cell_id for cell in directory.live_cells(host.shard_map())} - self._sent):
            try:
                await apply(host, cell_id, CellCommand(earlier_keys=self._bloom))
                self._sent.add(cell_id)
            except RequestError as error:
                failure = error
        if failure is not None:
            raise failure
        return False

    async def _build(self) -> bytes:
        """Builds the filter in two passes, because its size depends on the number of keys."""
        bloom = earlier_keys.empty(sum([len(page) async for page in self._pages()]))
        async for page in self._pages():
            for row_key in page:
                earlier_keys.add(bloom, row_key)
        return bytes(bloom)

    async def _pages(self) -> AsyncIterator[list[bytes]]:
        """Yields the keys in pages, and lets the event loop run between them."""
        start, end = earlier_keys.ROWS
        while page := [key for key, _ in islice(self._host.state.scan(start, end), KEYS_AT_ONCE)]:
            yield page
            start = page[-1] + b"\0"
            await self._host.wait(0)


async def update_members(host: Host, cell_id: int) -> bool:
    """Records a cell's current members in the map. Always returns False. Raises RequestError."""
    found = (await host.describe(cell_id)).cell
    known = directory.find_cell(directory.read(host.state), cell_id)
    if known is not None and found.members and found.members != known.members:
        await apply(host, 0, CellCommand(change_map={"put_cell": found}))
    return False


class LeaseWatch:
    """Ends the sessions whose leases have ended in cell 0, which itself can end only those it serves."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._start = keys.BY_LEASE.slots[0]

    async def poll(self) -> bool:
        """Checks the next leases. Returns whether any had ended. Raises RequestError."""
        host, lease_ids = self._host, list[int]()
        state, revision = shards.served(host.state), host.revision
        while len(lease_ids) < LEASES_MAX and (
            found := next(state.scan(self._start, keys.BY_LEASE.slots[1]), None)
        ):
            lease_ids.append(keys.slot_of_lease_row(found[0])[0])
            # Skips the other sessions of this lease.
            self._start = keys.BY_LEASE.slot_range(lease_ids[-1])[1]
        if len(lease_ids) < LEASES_MAX:
            self._start = keys.BY_LEASE.slots[0]
        if not lease_ids:
            return False
        response = await host.read_rows(0, ReadRowsRequest(keys=map(machine_keys.lease_key, lease_ids)))
        ended = [
            lease_id
            for lease_id, row in zip(lease_ids, response.rows, strict=True)
            if not row.HasField("value") or leases.Lease.of_row(lease_id, row.value).is_ending
        ]
        await self._end_sessions(ended, revision)
        return bool(ended)

    async def _end_sessions(self, lease_ids: list[int], revision: int) -> None:
        """Ends the sessions of these leases. The revision spares sessions that were opened after the check,
        perhaps with a new lease of that ID."""
        host = self._host
        while batches := lease_batches.by_sessions(host.state, keys.BY_LEASE, lease_ids):
            commands = [{"lease_ids": each, "through_revision": revision} for each in batches]
            await apply(host, host.cell_id, *(CellCommand(end_sessions=each) for each in commands))
            if len(batches) < lease_batches.SESSION_COMMANDS_MAX:
                return
            unfinished = batches[-1][-1]
            if unfinished == lease_ids[0]:
                # Its remaining sessions may be spared ones, so the next poll checks this lease again.
                self._start = keys.BY_LEASE.slot_range(unfinished)[0]
                return
            lease_ids = lease_ids[lease_ids.index(unfinished) :]
