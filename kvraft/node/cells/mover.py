"""Drives a cell's moves (`kvraft.machine.cells.moves`) on its leader.

The source copies a snapshot, then the rows that changed in the meantime, then freezes the shards and copies
the rest. The destination verifies the digest, and cell 0 commits. The changed keys are kept in memory only,
so an attempt that loses its driver is restarted under a new ID. Every other step follows from the cell's rows
and the map, and any later leader completes it.

Neither the source's disk nor its leader is trusted alone. The snapshot's rows must have the digests that the
writes have maintained since a verified scan of the whole state, and a majority must confirm that state.

A chunk names the shared bodies of its entries by their digests, and is sent again with those that the
destination lacks. Each body therefore enters the destination's log once. A move is aborted before a chunk
would fill the destination.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import closing
from itertools import chain

import structlog

from kvraft.api.digest import MASK
from kvraft.api.errors import RequestError
from kvraft.api.limits import REMEMBERED_MS
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import CellCommand, MoveRow, ShardCommand, StateRow
from kvraft.internal.v1.cell_peer_pb2 import DescribeResponse
from kvraft.machine import shards
from kvraft.machine.cells import directory, erasure_notices, indexes, moves
from kvraft.machine.cells.move_digest import MoveDigest, body_hash
from kvraft.machine.cells.tracker import Tracker
from kvraft.machine.machine import read_memory
from kvraft.machine.users.core import calendar_time, erasing, rewrites
from kvraft.machine.users.queues import bodies, sequences
from kvraft.node.cells.host import Host, apply, read_map
from kvraft.node.cells.replicator import Fingerprints
from kvraft.node.cells.retry import TRANSIENT
from kvraft.node.disk.erasures import cleanable_revision
from kvraft.node.replica.leader_clock import SKEW_MS_MAX
from kvraft.storage.errors import DamagedStateError
from kvraft.storage.interfaces import StateReader
from kvraft.storage.shard_digests import ShardDigests
from kvraft.v1.cell_pb2 import MOVE_PHASE_CLEANING, MOVE_PHASE_VERIFIED, ShardMove

CHUNK_ROWS, CHUNK_BYTES = 500, 256 << 10
CHUNK_BODY_BYTES = 512 << 10
"""The limit on the shared bodies that a chunk refers to, which the destination may need or has to hash."""
FREEZE_ROWS_MAX = 500
"""The shards are frozen once a quick round leaves at most this many changed rows, or after `ROUNDS_MAX`."""
ROUNDS_MAX = 10
CLOCK_LAG_MS_MAX = 200
"""How far the destination's clock may be behind. The freeze lasts until it has caught up."""
FREEZE_S_MAX = 1.0
"""After this long without a verified copy, the attempt is given up and the source serves again."""
_CHUNK_BACKOFF_S = (0.1, 0.5, 1.0)
"""Between the attempts to import a chunk before the freeze. After the last, the whole copy starts again."""
_ROOM_PER_BYTE = 2
"""Allows for pages that are half full, and for indexes."""
_ROOM_SHARE = 4
"""After using this part of the destination's room, a move asks again. Other moves and users need it too."""

_Row = tuple[bytes, bytes | None]

_log = structlog.get_logger(__name__)


def _step(move: ShardMove, step: ShardCommand.Step, **fields: object) -> CellCommand:
    return CellCommand(shard={"move": move, "step": step, **fields})


async def send_shards(host: Host) -> bool:
    """Takes the next step of the moves that leave this cell. Returns whether there was one."""
    own = [row for row in moves.scan(host.state) if row.move.source == host.cell_id]
    if not own and all(move.source != host.cell_id for move in host.shard_map().moves):
        return False
    # Only cell 0's current map may decide an attempt. The local copy can be stale.
    shard_map = await read_map(host)
    for row in own:
        if row.phase != MOVE_PHASE_CLEANING:
            await _settle(host, row, directory.find_move(shard_map, row.move.move_id))
            return True
    leaving = [move for move in shard_map.moves if move.source == host.cell_id]
    # One move at a time: first a committed one, and then the one with the fewest retries, so that a failing
    # destination does not block the others.
    for move in sorted(leaving, key=lambda each: (not each.committed, each.retries))[:1]:
        if move.committed:
            await _complete(host, move)
        elif moves.has_begun(host.state, move):
            # A cell never takes part in the same attempt twice, so the move needs a new ID.
            await apply(host, 0, CellCommand(change_map={"retry": move.move_id}))
        elif erasing.is_in_shards(host.state, directory.shards_of(move)):
            return False  # the shards could not be frozen
        elif not await host.digest_shards():  # after a scan, the map must be read again
            await _attempt(host, move)
    return bool(leaving)


async def _settle(host: Host, row: MoveRow, move: ShardMove | None) -> None:
    """Ends an attempt whose driver was lost, as the map decides: cancels it if it is gone, completes it if it
    is committed, and otherwise restarts it, because the changed keys were only in memory."""
    if move is None:
        await apply(host, host.cell_id, _step(row.move, ShardCommand.STEP_CANCEL))
    elif move.committed:
        await _complete(host, move)  # whatever `row` says: a former leader may have frozen the shards since
    else:
        await apply(host, 0, CellCommand(change_map={"retry": move.move_id}))


async def _complete(host: Host, move: ShardMove) -> None:
    """Runs the idempotent steps after a commit. The move leaves the map last, because a cell that does not
    find its move there cancels it."""
    await apply(host, host.cell_id, _step(move, ShardCommand.STEP_RELEASE))
    await apply(host, move.destination, _step(move, ShardCommand.STEP_ADOPT))
    await apply(host, 0, CellCommand(change_map={"finish": move.move_id}))


async def clean_up(host: Host) -> bool:
    """Takes the next step of the arriving moves, and sweeps old copies. Returns whether there was one."""
    rows = list(moves.scan(host.state))
    arriving = [
        row for row in rows if row.move.destination == host.cell_id and row.phase != MOVE_PHASE_CLEANING
    ]
    cleaning = [row for row in rows if row.phase == MOVE_PHASE_CLEANING]
    commands = [_step(row.move, ShardCommand.STEP_SWEEP) for row in cleaning[:1]]
    if arriving:
        shard_map = await read_map(host)
        for row in arriving:
            move = directory.find_move(shard_map, row.move.move_id)
            if move is None:
                commands.append(_step(row.move, ShardCommand.STEP_CANCEL))
            elif move.committed and row.phase == MOVE_PHASE_VERIFIED:
                commands.append(_step(move, ShardCommand.STEP_ADOPT))
    if commands:
        await apply(host, host.cell_id, *commands)
    return bool(commands)


async def _attempt(host: Host, move: ShardMove) -> None:
    """Copies a move's shards to the destination, and commits the move. Raises RequestError."""
    erasures = erasure_notices.open_erasures(host.state, read_memory(host.state)[1])
    try:
        await apply(host, move.destination, _step(move, ShardCommand.STEP_OPEN, open_erasures=erasures))
        source, examined = await host.describe(move.source), await host.examine(move.destination)
    except RequestError:
        # Another move of this cell may have a healthy destination, and this one may have ended there.
        await apply(host, 0, CellCommand(change_map={"retry": move.move_id}))
        raise
    await apply(host, host.cell_id, _step(move, ShardCommand.STEP_LEAVE, open_erasures=erasures))
    view, tracker, digests = await host.track(directory.shards_of(move))
    arrival_ms = examined.status.time.ToMilliseconds()
    is_ahead = arrival_ms > source.time.ToMilliseconds() + SKEW_MS_MAX
    copy = _Copy(host, move, tracker, arrival_ms if is_ahead else 0)
    copy.allowed_bytes = _room_bytes(examined) / _ROOM_SHARE
    try:
        with closing(view):
            if move.retries:  # a lasting obstacle must not cost a whole copy for each attempt
                await copy.check_destination()
            await copy.send_snapshot(view, digests)
        await host.confirm_state()
        await copy.catch_up()
        frozen_s = host.now_s()
        await copy.freeze(frozen_s + FREEZE_S_MAX)
        await host.confirm_state()  # also for the rows that have changed since
    finally:
        is_complete = host.untrack(tracker)
    # Otherwise the tracker may have missed changes, and `_settle` restarts the move.
    if is_complete:
        await apply(host, 0, CellCommand(change_map={"commit": move.move_id}))
        # Before the release, because the adoption ends the pause for clients.
        await apply(host, move.destination, _step(move, ShardCommand.STEP_ADOPT))
        host.note_pause(host.now_s() - frozen_s)
        await apply(host, host.cell_id, _step(move, ShardCommand.STEP_RELEASE))
        await apply(host, 0, CellCommand(change_map={"finish": move.move_id}))


def _room_bytes(destination: DescribeResponse) -> float:
    """Returns how many bytes of rows fit into a cell. A node that has not measured its disk reports none."""
    return destination.room_bytes / _ROOM_PER_BYTE if destination.HasField("room_bytes") else math.inf


class _Chunk:
    """The rows of one import."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self.rows: list[StateRow] = []
        self.bodies: dict[int, bytes] = {}
        self.size_bytes = self.body_bytes = 0

    @property
    def is_full(self) -> bool:
        return (
            len(self.rows) == CHUNK_ROWS
            or self.size_bytes >= min(CHUNK_BYTES, self._bytes_max)
            or self.body_bytes >= min(CHUNK_BODY_BYTES, self._bytes_max)
        )


class _Copy:
    """The transfer of one attempt. Every method raises RequestError."""

    def __init__(self, host: Host, move: ShardMove, tracker: Tracker, arrival_ms: int) -> None:
        """`arrival_ms` is the destination's replicated time if that is far ahead, and otherwise 0."""
        self.allowed_bytes = 0.0
        """What may be sent before the destination is asked for its room again."""
        self._arrival_ms = arrival_ms
        self._host = host
        self._move = move
        self._tracker = tracker
        self._chunks = 0
        self._is_frozen = False
        self._seal = ShardCommand.Seal()
        self._body_hashes = defaultdict[int, int](int)
        """The hashes of the bodies that were sent."""
        self._clean_at = 0
        """The snapshot's revision, if it has nothing left of an erased user."""
        self._fingerprints = Fingerprints(host, move.destination)

    async def send_snapshot(self, view: StateReader, digests: list[int]) -> None:
        """Sends the rows as they were when the tracker began. Raises DamagedStateError unless they have the
        shards' `digests`."""
        revision, clock_ms = read_memory(view)
        if cleanable_revision(view, revision) == revision:
            self._clean_at = revision
        # Stored results from before yesterday are no longer looked up, so they are not copied.
        generation = max(0, clock_ms // REMEMBERED_MS - 1)
        moving = directory.shards_of(self._move)
        ranges = shards.ranges(view, moving, generation)
        digest, scanned, seal = MoveDigest(), ShardDigests(), self._seal
        rows = chain.from_iterable(view.scan(*each) for each in ranges)
        await self._send(view, _counted(rows, digest, scanned))
        omitted = (view.scan(*each) for each in shards.ranges(view, moving) if each not in ranges)
        for count, (key, row) in enumerate(chain.from_iterable(omitted), 1):
            scanned.replace(key, row, None)
            if count % CHUNK_ROWS == 0:
                await self._host.wait(0)
        if scanned.of(moving) != digests:
            raise DamagedStateError("the state", "the rows of the moving shards do not have their digests")
        seal.rows, seal.digest = digest.rows, digest.total(self._body_hashes.__getitem__)
        seal.sequence_floor = sequences.cell_floor(view)

    async def _send(self, view: StateReader, rows: Iterable[_Row]) -> None:
        """Sends rows in chunks. A row of None is a deletion."""
        limit = self._host.batch_limit(self._move.destination)
        chunk = _Chunk(limit.size_bytes)
        for key, row in rows:
            if self._arrival_ms and row is not None and indexes.is_due(key, row, self._arrival_ms):
                cause = "the destination's replicated time is ahead, and data would expire on arrival"
                raise RequestError.of(Reason.CELL_CHANGE_REFUSED, cause)
            entry = bodies.shared_entry(key, row) if row else None
            chunk.rows.append(StateRow(key=key, value=row))
            chunk.size_bytes += len(key) + len(row or b"")
            if entry and entry.body_id not in chunk.bodies:
                message = chunk.bodies[entry.body_id] = bodies.read_encoded(view, "", entry.body_id)
                chunk.body_bytes += len(message)
                self._body_hashes[entry.body_id] = body_hash(message)
            if chunk.is_full:
                await self._flush(chunk)
                chunk = _Chunk(limit.size_bytes)
        await self._flush(chunk)

    async def _flush(self, chunk: _Chunk) -> None:
        """Imports the rows of a chunk, if it has any."""
        if chunk.rows:
            self._chunks += 1
            await self._import(chunk)

    async def _import(self, chunk: _Chunk) -> None:
        """Proposes a chunk with only the digests of its bodies, and repeats it with those that the
        destination reports missing."""
        command = _step(self._move, ShardCommand.STEP_IMPORT, rows=chunk.rows, chunk=self._chunks)
        omitted = {
            body_id: command.shard.bodies.add(body_id=body_id, digest=bodies.digest(message))
            for body_id, message in chunk.bodies.items()
        }
        backoff_s = [] if self._is_frozen else list(_CHUNK_BACKOFF_S)
        while True:
            await self._use_room(command.ByteSize())
            try:
                await apply(self._host, self._move.destination, command)
            except RequestError as error:
                if error.reason in TRANSIENT and backoff_s:
                    await self._host.wait(backoff_s.pop(0))
                    continue
                if moves.MISSING not in error.metadata:
                    raise
                # The destination may delete another body before the retry, but never one that is included.
                for body_id in map(int, error.metadata[moves.MISSING].split()):
                    omitted.pop(body_id).message = chunk.bodies[body_id]
            else:
                return

    async def _use_room(self, size_bytes: int) -> None:
        """Accounts for bytes that are about to be sent, and aborts the move if they do not fit. The
        destination then deletes its partial copy."""
        host, move = self._host, self._move
        if size_bytes > self.allowed_bytes:
            room_bytes = _room_bytes(await host.examine(move.destination))
            if size_bytes > room_bytes:
                if directory.find_move(await read_map(host), move.move_id) is not None:
                    await apply(host, 0, CellCommand(change_map={"abort": move.first_shard}))
                    _log.warning(
                        "move aborted; its destination has too little space",
                        first_shard=move.first_shard,
                        destination=move.destination,
                    )
                raise RequestError.of(Reason.CELL_CHANGE_REFUSED, "the move was aborted")
            self.allowed_bytes = room_bytes / _ROOM_SHARE
        self.allowed_bytes -= size_bytes

    async def _send_changes(self) -> None:
        """Sends the current values of the keys that have changed since the last round."""
        changed, self._tracker.changed = self._tracker.changed, {}
        with closing(await self._host.moment()) as view:
            await self._send(view, ((key, view.get(key)) for key in changed))

    async def _send_fingerprints(self) -> None:
        """Sends the hashes of the users that this cell has seen, so that a later erasure of one of them also
        rewrites the destination's files."""
        await self._fingerprints.send()
        self._seal.has_traces = True

    async def catch_up(self) -> None:
        """Sends the changes until few are left, and checks that the freeze can be short."""
        for _ in range(ROUNDS_MAX):
            started_s = self._host.now_s()
            await self._send_fingerprints()
            await self._send_changes()
            # On a slow link, even a few large rows would make the freeze long.
            is_quick = self._host.now_s() - started_s <= FREEZE_S_MAX
            if len(self._tracker.changed) <= (FREEZE_ROWS_MAX if is_quick else 0):
                break
        if directory.find_move(await read_map(self._host), self._move.move_id) is None:
            raise RequestError.of(Reason.CELL_CHANGE_REFUSED, "the move was aborted")
        await self.check_destination()

    async def check_destination(self) -> None:
        """Checks that the destination's feature level and clock allow the move."""
        clock_ms = read_memory(self._host.state)[1]
        destination = await self._host.describe(self._move.destination)
        if destination.feature_level < (await self._host.describe(self._host.cell_id)).feature_level:
            raise RequestError.of(Reason.CELL_CHANGE_REFUSED, "the destination has a lower feature level")
        lag_ms = clock_ms - destination.time.ToMilliseconds()
        if lag_ms > CLOCK_LAG_MS_MAX:
            lead_ms = (await self._host.examine(self._move.destination)).lead_ms
            lag_ms = moves.clock_lag_ms(lag_ms, calendar_time.read(self._host.state).lead_ms, lead_ms)
        if lag_ms > CLOCK_LAG_MS_MAX:
            raise RequestError.of(
                Reason.CELL_CHANGE_REFUSED, f"the destination's clock is {lag_ms} ms behind"
            )

    async def freeze(self, deadline_s: float) -> None:
        """Freezes the shards, sends the last changes and has the destination verify its copy."""
        host, seal, tracker = self._host, self._seal, self._tracker
        self._is_frozen = True
        await apply(host, host.cell_id, _step(self._move, ShardCommand.STEP_FREEZE))
        await self._send_fingerprints()
        while tracker.changed:
            await self._send_changes()
        seal.revision, seal.clock_ms = read_memory(host.state)
        seal.lead_ms = calendar_time.read(host.state).lead_ms
        # No erasure has followed the clean snapshot, so the destination needs no rewrite for these rows.
        if self._clean_at > rewrites.latest(host.state).revision:
            seal.clean_notice_revision = erasure_notices.notice(host.state).revision
        seal.rows += tracker.digest.rows
        seal.digest = (seal.digest + tracker.digest.total(self._body_hashes.__getitem__)) & MASK
        # The destination refuses until its clock has reached the source's, so that time never goes back.
        while True:
            try:
                await apply(
                    host, self._move.destination, _step(self._move, ShardCommand.STEP_VERIFY, seal=seal)
                )
            except RequestError as error:
                if "behind" not in error.metadata or host.now_s() >= deadline_s:
                    raise
                await host.wait(int(error.metadata["behind"]) / 1_000)
            else:
                return


def _counted(
    rows: Iterable[tuple[bytes, bytes]], digest: MoveDigest, scanned: ShardDigests
) -> Iterator[_Row]:
    """Yields rows while adding them to both digests, so that the snapshot is scanned only once."""
    for key, row in rows:
        scanned.replace(key, row, None)
        digest.replace(key, row, None)
        yield key, row
