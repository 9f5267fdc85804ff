"""Delivers a cell's outbox to one other cell, or to itself, on its leader.

Entries are sent until the destination has applied them, and only then deleted. The destination discards
duplicates by their position in the channel.

The index of channels is read only where entries may wait: in the runs of consecutive shards for which some
were posted or left over, and in all runs at first and after a move or a change of the map.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, groupby
from operator import attrgetter

from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.machine import shards
from kvraft.machine.results import Failed
from kvraft.machine.users.core import outbox
from kvraft.node.cells.host import Host, apply_all

ENTRIES_MAX, BYTES_MAX = 1_000, 1 << 20
"""Of one log entry of the destination."""
CHANNEL_ENTRIES_MAX = 200


class Courier:
    """The deliveries to one cell."""

    def __init__(self, host: Host, cell_id: int) -> None:
        self._host = host
        self._cell_id = cell_id
        self._version = -1
        self._runs: dict[int, range] = {}
        """For each shard of the cell, the consecutive ones around it."""
        self._due: set[range] = set()
        """The runs that may have entries."""
        self._next_shard = 0
        """Where the batch after a full one begins, so that no channel starves."""

    async def deliver(self) -> bool:
        """Delivers one batch. Returns whether any entry was applied. Raises RequestError."""
        self._note_posted()
        commands, is_all = self._batch()
        if not commands:
            self._due.clear()
            return False
        applied: dict[tuple[int, int], int] = {}
        for command, answer in zip(
            commands, await apply_all(self._host, self._cell_id, commands), strict=True
        ):
            if not isinstance(answer.result, Failed):
                entry = command.deliver
                applied[entry.source, entry.destination] = entry.seq
            else:
                is_all = False
        if not applied:
            return False
        confirmations = [
            CellCommand(confirm={"source": source, "destination": destination, "seq": seq})
            for (source, destination), seq in applied.items()
        ]
        answers = await apply_all(self._host, self._host.cell_id, confirmations)
        confirmed = [not isinstance(answer.result, Failed) for answer in answers]
        if is_all and all(confirmed):
            self._due.clear()
        return any(confirmed)

    def _note_posted(self) -> None:
        posted, shard_map = self._host.take_posted(self._cell_id), self._host.shard_map()
        if shard_map.version != self._version:
            owners = [*shard_map.owners, 0]  # HOME is last
            grouped = groupby(range(shards.HOME + 1), key=owners.__getitem__)
            listed = (list(run) for cell_id, run in grouped if cell_id == self._cell_id)
            runs = (range(run[0], run[-1] + 1) for run in listed)
            self._version, self._runs = shard_map.version, {shard: run for run in runs for shard in run}
            posted = None
        if posted is not None:
            self._due.update(self._runs[shard] for shard in posted)
        else:
            self._due = set(self._runs.values()) if next(outbox.waiting(self._host.state), None) else set()

    def _batch(self) -> tuple[list[CellCommand], bool]:
        """Returns the next entries, and whether they are certainly all."""
        state, commands, size_bytes, is_all = self._host.state, list[CellCommand](), 0, True
        for source, destination in self._channels():
            self._next_shard, before = destination + 1, len(commands)
            for entry in outbox.entries(state, source, destination, CHANNEL_ENTRIES_MAX):
                commands.append(CellCommand(deliver=entry))
                size_bytes += entry.ByteSize()
                if len(commands) == ENTRIES_MAX or size_bytes >= BYTES_MAX:
                    return commands, False
            is_all &= len(commands) - before < CHANNEL_ENTRIES_MAX
        self._next_shard = 0
        return commands, is_all

    def _channels(self) -> Iterator[tuple[int, int]]:
        state, first, runs = self._host.state, self._next_shard, sorted(self._due, key=attrgetter("start"))
        later = (range(max(run.start, first), run.stop) for run in runs)
        earlier = (range(run.start, min(run.stop, first)) for run in runs)
        return chain.from_iterable(outbox.waiting(state, run) for run in chain(later, earlier) if run)
