"""Gives a restored cell the shards that moved to it after the backup, from the files of their earlier cells.

It applies the steps of an ordinary move, which also rebuild the cell's indexes and shared bodies.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from datetime import datetime
from itertools import chain
from pathlib import Path

from kvraft.api.shard_ranges import runs_of
from kvraft.backup.errors import BackupError
from kvraft.backup.parts import read_rows
from kvraft.internal.v1.cell_pb2 import CellCommand, ShardCommand, StateRow
from kvraft.internal.v1.command_pb2 import Command, CommandBatch, CommandGroup
from kvraft.machine import features, keys, shards
from kvraft.machine.cells import directory, moves
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.results import Failed
from kvraft.machine.users.queues import bodies, sequences
from kvraft.storage.chunks import chunks
from kvraft.storage.interfaces import StateReader
from kvraft.storage.state import LayeredState
from kvraft.v1.cell_pb2 import ShardMove


def held(file: Path, key: bytes | None, wanted: Collection[int]) -> set[int]:
    """Returns those of the wanted shards that a cell's file holds completely. Raises BackupError, OSError."""
    for row_key, table in chain.from_iterable(read_rows(file, key)):
        if row_key == shards.TABLE:
            return {shard for shard in wanted if table[shard] in shards.COMPLETE}
    return set()


class Importer:
    """Changes the state of the restored cell, at the time of its backup. Raises BackupError, StorageError."""

    def __init__(self, state: LayeredState, clock: datetime) -> None:
        self._state = state
        self._machine = Machine(state)
        self._clock_ms = round(clock.timestamp() * 1_000)

    def take(self, source: StateReader, cell_id: int, taken: Collection[int]) -> None:
        """Copies shards from the state of another cell."""
        memory = self._state.get(keys.MACHINE) or source.get(keys.MACHINE) or b""
        if (own := shards.cell(source)) is not None and shards.cell(self._state) is None:
            own.cell_id = cell_id  # it was added after the backup
            self._apply(CellCommand(join=own))
            self._apply(CellCommand(copy_map=directory.read(source)))
        for run in runs_of(taken):
            self._discard_copies(run)
            self._move(source, run, cell_id)
        # The rejoin takes this revision for that of the backup, and the restore skips far ahead of it.
        self._state.put(keys.MACHINE, memory, self._state.get(keys.MACHINE))
        self._flush()

    def _discard_copies(self, run: range) -> None:
        """Deletes what an unfinished move has left of the shards."""
        for row in list(moves.scan(self._state)):
            if not set(run).isdisjoint(directory.shards_of(row.move)):
                self._step(row.move, ShardCommand.STEP_CANCEL)
                while moves.find(self._state, row.move) is not None:
                    self._step(row.move, ShardCommand.STEP_SWEEP)

    def _move(self, source: StateReader, run: range, cell_id: int) -> None:
        # The real move had an ID above these, and so will every later one.
        earlier = [
            int.from_bytes(self._state.get(shards.LAST_MOVE + each.to_bytes(2)) or b"") for each in run
        ]
        move = ShardMove(
            move_id=max(earlier) + 1, first_shard=run.start, shard_count=len(run), destination=cell_id
        )
        while moves.find(self._state, move) is not None:
            move.move_id += 1
        self._step(move, ShardCommand.STEP_OPEN)
        rows = chain.from_iterable(source.scan(*each) for each in shards.ranges(source, run))
        for number, chunk in enumerate(chunks(rows), 1):
            imported = [StateRow(key=key, value=row) for key, row in chunk]
            listed = list(_bodies(source, imported))
            self._step(move, ShardCommand.STEP_IMPORT, rows=imported, chunk=number, bodies=listed)
        if (received := moves.find(self._state, move)) is not None:
            seal = ShardCommand.Seal(
                rows=received.rows,  # the source was verified as a whole
                digest=received.digest,
                sequence_floor=sequences.cell_floor(source),
            )
            self._step(move, ShardCommand.STEP_VERIFY, seal=seal)
        self._step(move, ShardCommand.STEP_ADOPT)

    def _step(self, move: ShardMove, step: ShardCommand.Step, **fields: object) -> None:
        self._apply(CellCommand(shard={"move": move, "step": step, **fields}))

    def _apply(self, command: CellCommand) -> None:
        group = CommandGroup(commands=[Command(cell=command).SerializeToString()])
        batch = CommandBatch(version=BATCH_VERSION, time_ms=self._clock_ms, groups=[group])
        for outcome in self._machine.apply(
            batch.SerializeToString(), self._state.applied.term, features.LATEST
        ):
            for answer in () if outcome is None else outcome.answers:
                if isinstance(answer.result, Failed):
                    raise BackupError(f"the shards cannot be taken: {answer.result}")
        self._flush()

    def _flush(self) -> None:
        self._state.mark_applied(self._state.applied.index, self._state.applied.term)
        self._state.freeze(trims_history=True)
        self._state.flush()


def _bodies(source: StateReader, rows: list[StateRow]) -> Iterator[ShardCommand.Body]:
    for body_id in {
        entry.body_id for row in rows if row.value and (entry := bodies.shared_entry(row.key, row.value))
    }:
        message = bodies.read_encoded(source, "", body_id)
        yield ShardCommand.Body(body_id=body_id, digest=bodies.digest(message), message=message)
