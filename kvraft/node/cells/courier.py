"""Delivers a cell's outbox to one other cell, or to itself, on its leader.

Entries are sent until the destination has applied them, and only then deleted. The destination discards
duplicates by their position in the channel.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, groupby, islice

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
        self._runs: list[range] = []
        """The consecutive shards of the cell."""
        self._next_shard = 0
        """Where the next batch begins, so that no channel starves."""

    async def deliver(self) -> bool:
        """Delivers one batch. Returns whether any entry was applied. Raises RequestError."""
        commands = self._batch()
        if not commands:
            return False
        applied: dict[tuple[int, int], int] = {}
        for command, answer in zip(
            commands, await apply_all(self._host, self._cell_id, commands), strict=True
        ):
            if not isinstance(answer.result, Failed):
                applied[command.deliver.source, command.deliver.destination] = command.deliver.seq
        if not applied:
            return False
        confirmations = [
            CellCommand(confirm={"source": source, "destination": destination, "seq": seq})
            for (source, destination), seq in applied.items()
        ]
        answers = await apply_all(self._host, self._host.cell_id, confirmations)
        return not all(isinstance(answer.result, Failed) for answer in answers)

    def _batch(self) -> list[CellCommand]:
        state, commands, size_bytes = self._host.state, [], 0
        for source, destination in islice(self._channels(), ENTRIES_MAX):
            self._next_shard = destination + 1
            for entry in outbox.entries(state, source, destination, CHANNEL_ENTRIES_MAX):
                commands.append(CellCommand(deliver=entry))
                size_bytes += entry.ByteSize()
                if len(commands) == ENTRIES_MAX or size_bytes >= BYTES_MAX:
                    return commands
        return commands

    def _channels(self) -> Iterator[tuple[int, int]]:
        state, shard_map, first = self._host.state, self._host.shard_map(), self._next_shard
        if next(outbox.waiting(state), None) is None:
            return iter(())
        if shard_map.version != self._version:
            owners = [*shard_map.owners, 0]  # HOME is last
            grouped = groupby(range(shards.HOME + 1), key=owners.__getitem__)
            runs = (list(run) for cell_id, run in grouped if cell_id == self._cell_id)
            self._version, self._runs = shard_map.version, [range(run[0], run[-1] + 1) for run in runs]
        later = (range(max(run.start, first), run.stop) for run in self._runs)
        earlier = (range(run.start, min(run.stop, first)) for run in self._runs)
        return chain.from_iterable(outbox.waiting(state, run) for run in chain(later, earlier) if run)
