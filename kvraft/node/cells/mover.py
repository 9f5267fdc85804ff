"""Drives a cell's moves (`kvraft.machine.cells.moves`) on its leader.

The source copies a snapshot, then the rows that changed in the meantime, then freezes the shards and copies
the rest. The destination verifies the digest, and cell 0 commits. The changed keys are kept in memory only,
so an attempt that loses its driver is restarted under a new ID. Every other step follows from the cell's rows
and the map, and any later leader completes it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import closing
from itertools import chain

from kvraft.api.digest import MASK, row_hash
from kvraft.api.errors import RequestError
from kvraft.api.limits import REMEMBERED_MS
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import CellCommand, MoveRow, ShardCommand, StateRow
from kvraft.machine import shards
from kvraft.machine.cells import directory, moves
from kvraft.machine.cells.tracker import Tracker
from kvraft.machine.machine import read_memory
from kvraft.machine.users.queues import sequences
from kvraft.node.cells.host import Host, apply, read_map
from kvraft.v1.cell_pb2 import MOVE_PHASE_CLEANING, MOVE_PHASE_VERIFIED, ShardMove

CHUNK_ROWS, CHUNK_BYTES = 500, 256 << 10
FREEZE_ROWS_MAX = 500
"""The shards are frozen once a round leaves at most this many changed rows, or after `ROUNDS_MAX` rounds."""
ROUNDS_MAX = 10
CLOCK_LAG_MS_MAX = 200
"""How far the destination's clock may be behind. The freeze lasts until it has caught up."""
FREEZE_S_MAX = 1.0
"""After this long without a verified copy, the attempt is given up and the source serves again."""

_Row = tuple[bytes, bytes | None]


def _step(move: ShardMove, step: ShardCommand.Step, **fields: object) -> CellCommand:
    return CellCommand(shard={"move": move, "step": step, **fields})


async def send_shards(host: Host) -> bool:
    """Takes the next step of the moves that leave this cell. Returns whether there was one."""
    own = [row for row in moves.scan(host.state) if row.move.source == host.cell_id]
    if not own and all(move.source != host.cell_id for move in host.shard_map().moves):
        return False
    shard_map = await read_map(host)
    for row in own:
        if row.phase != MOVE_PHASE_CLEANING:
            await _settle(host, row, directory.find_move(shard_map, row.move.move_id))
            return True
    leaving = [move for move in shard_map.moves if move.source == host.cell_id]
    for move in sorted(leaving, key=lambda each: (not each.committed, each.retries))[:1]:
        if move.committed:
            await _complete(host, move)
        elif moves.has_begun(host.state, move):
            await apply(host, 0, CellCommand(change_map={"retry": move.move_id}))
        else:
            await _attempt(host, move)
    return bool(leaving)


async def _settle(host: Host, row: MoveRow, move: ShardMove | None) -> None:
    """Ends an attempt that has no driver."""
    if move is None:
        await apply(host, host.cell_id, _step(row.move, ShardCommand.STEP_CANCEL))
    elif move.committed:
        await _complete(host, move)  # whatever `row` says: a former leader may have frozen the shards since
    else:
        await apply(host, 0, CellCommand(change_map={"retry": move.move_id}))


async def _complete(host: Host, move: ShardMove) -> None:
    await apply(host, host.cell_id, _step(move, ShardCommand.STEP_RELEASE))
    await apply(host, move.destination, _step(move, ShardCommand.STEP_ADOPT))
    await apply(host, 0, CellCommand(change_map={"finish": move.move_id}))


async def clean_up(host: Host) -> bool:
    """Takes the next step of the arriving moves, and sweeps old copies. Returns whether there was one."""
    rows = list(moves.scan(host.state))
    arriving = [
        row for row in rows if row.move.destination == host.cell_id and row.phase != MOVE_PHASE_CLEANING
    ]
    commands = [_step(row.move, ShardCommand.STEP_SWEEP) for row in rows if row.phase == MOVE_PHASE_CLEANING][
        :1
    ]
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
    try:
        await apply(host, move.destination, _step(move, ShardCommand.STEP_OPEN))
    except RequestError:
        # Another move of this cell may have a healthy destination, and this one may have ended there.
        await apply(host, 0, CellCommand(change_map={"retry": move.move_id}))
        raise
    await apply(host, host.cell_id, _step(move, ShardCommand.STEP_LEAVE))
    view, tracker = await host.track(directory.shards_of(move))
    copy = _Copy(host, move, tracker)
    try:
        with closing(view):
            generation = max(0, read_memory(view)[1] // REMEMBERED_MS - 1)
            ranges = shards.ranges(view, directory.shards_of(move), generation)
            copy.seal.sequence_floor = sequences.cell_floor(view)
            await copy.send(copy.counted(chain.from_iterable(view.scan(*each) for each in ranges)))
        await copy.catch_up()
        frozen_s = host.now_s()
        await copy.freeze(frozen_s + FREEZE_S_MAX)
    finally:
        is_complete = host.untrack(tracker)
    if is_complete:
        await apply(host, 0, CellCommand(change_map={"commit": move.move_id}))
        await apply(host, move.destination, _step(move, ShardCommand.STEP_ADOPT))
        host.note_pause(host.now_s() - frozen_s)
        await apply(host, host.cell_id, _step(move, ShardCommand.STEP_RELEASE))
        await apply(host, 0, CellCommand(change_map={"finish": move.move_id}))


class _Copy:
    """The transfer of one attempt. Every method raises RequestError."""

    def __init__(self, host: Host, move: ShardMove, tracker: Tracker) -> None:
        self._host = host
        self._move = move
        self._tracker = tracker
        self._chunks = self._digest = 0
        self.seal = ShardCommand.Seal()

    def counted(self, rows: Iterable[tuple[bytes, bytes]]) -> Iterator[_Row]:
        """Adds the rows of the snapshot to the digest."""
        for key, row in rows:
            self._digest += row_hash(key, row)
            self.seal.rows += 1
            yield key, row

    async def send(self, rows: Iterable[_Row]) -> None:
        """Imports rows. An entry with a shared body is localized instead, and so comes again as changed."""
        chunk: list[StateRow] = []
        shared: list[StateRow] = []
        size_bytes = 0
        for key, row in rows:
            if row is not None and (entry := moves.shared_entry(key, row)) is not None:
                shared.append(StateRow(key=key))
                size_bytes += entry.size_bytes
            else:
                chunk.append(StateRow(key=key, value=row))
                size_bytes += len(key) + len(row or b"")
            if len(chunk) + len(shared) == CHUNK_ROWS or size_bytes >= CHUNK_BYTES:
                await self._flush(chunk, shared)
                chunk, shared, size_bytes = [], [], 0
        await self._flush(chunk, shared)

    async def _flush(self, chunk: list[StateRow], shared: list[StateRow]) -> None:
        host, move = self._host, self._move
        if shared:
            await apply(host, host.cell_id, _step(move, ShardCommand.STEP_LOCALIZE, rows=shared))
        if chunk:
            self._chunks += 1
            await apply(
                host, move.destination, _step(move, ShardCommand.STEP_IMPORT, rows=chunk, chunk=self._chunks)
            )

    async def _send_changes(self) -> None:
        changed, self._tracker.changed = self._tracker.changed, {}
        with closing(await self._host.moment()) as view:
            await self.send((key, view.get(key)) for key in changed)

    async def catch_up(self) -> None:
        """Sends the changes until few are left, and checks that the freeze can be short."""
        for _ in range(ROUNDS_MAX):
            await self._send_changes()
            if len(self._tracker.changed) <= FREEZE_ROWS_MAX:
                break
        if directory.find_move(await read_map(self._host), self._move.move_id) is None:
            raise RequestError.of(Reason.CELL_CHANGE_REFUSED, "the move was aborted")
        clock_ms = read_memory(self._host.state)[1]
        destination = await self._host.describe(self._move.destination)
        if destination.feature_level < (await self._host.describe(self._host.cell_id)).feature_level:
            raise RequestError.of(Reason.CELL_CHANGE_REFUSED, "the destination has a lower feature level")
        lag_ms = clock_ms - destination.time.ToMilliseconds()
        if lag_ms > CLOCK_LAG_MS_MAX:
            raise RequestError.of(
                Reason.CELL_CHANGE_REFUSED, f"the destination's clock is {lag_ms} ms behind"
            )

    async def freeze(self, deadline_s: float) -> None:
        """Freezes the shards, sends the last changes and has the destination verify its copy."""
        host, seal, tracker = self._host, self.seal, self._tracker
        await apply(host, host.cell_id, _step(self._move, ShardCommand.STEP_FREEZE))
        while tracker.changed:
            await self._send_changes()
        seal.revision, seal.clock_ms = read_memory(host.state)
        seal.rows, seal.digest = seal.rows + tracker.rows, (self._digest + tracker.digest) & MASK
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
