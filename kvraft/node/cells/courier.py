"""Delivers a cell's outbox to one other cell, or to itself, on its leader. It takes the entries that `frames`
have not: those from before a failure or an election.

Entries are sent until the destination has applied them, and only then deleted. The destination discards
duplicates by their position in the channel.

The index of channels is read only where entries may wait: in the runs of consecutive shards for which some
were posted or left over, and in all runs at first and after a move or a change of the map.

Refused entries are not sent again until the destination has accepted a *probe*: an empty entry with the
sequence number 0, which it treats as a duplicate.

A full cell still gets the effects that remove data. Each takes the earlier entries of its channel along, up
to `RESERVE_BYTES_MAX` of them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain, groupby, islice
from operator import attrgetter

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import CellCommand, Effect
from kvraft.machine import shards
from kvraft.machine.cells.commands import hold_id_at
from kvraft.machine.results import Answer, Failed
from kvraft.machine.users.core import outbox
from kvraft.node.cells import batch_limit
from kvraft.node.cells.host import Host, apply_all
from kvraft.v1.message_pb2 import Message

ENTRIES_MAX, BYTES_MAX = 1_000, batch_limit.BYTES_MAX
"""The limits of one batch, which becomes one log entry in the destination."""
CHANNEL_ENTRIES_MAX = 200
"""The most entries of one channel in a batch, so that a long backlog does not starve the others."""
RESERVE_BYTES_MAX = 1 << 20
"""The most bytes of other entries that a courier delivers ahead of removals while the cell stays full."""
PROBES_MAX = 16
"""The most channels that are probed at once."""
_BACKOFF_S_MIN, _BACKOFF_S_MAX = 0.02, 0.4
_REMOVALS = frozenset(
    {"cancellation", "erased", "erased_user", "erasure", "feed_erasure", "left", "revocations"}
    | {"media_deletion", "media_probe", "media_release", "media_removal", "media_revocation"}
    | {"media_unlink", "media_withdrawal", "release_token", "unclaim_token"}
)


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
        self._reserve_bytes = RESERVE_BYTES_MAX
        self._is_full = False
        self._refused: dict[tuple[int, int], None] = {}
        """The channels that wait for a successful probe, in the order of their next probes."""
        self._probe_due_s, self._backoff_s = 0.0, _BACKOFF_S_MIN

    async def deliver(self) -> bool:
        """Delivers one batch. Returns whether any entry was applied. Raises RequestError."""
        # A backup pauses every cell. Each new entry would put the backlog into the destination's log again,
        # only to be refused.
        if hold_id_at(self._host.state, self._host.time_ms()):
            return False
        self._note_posted()
        await self._probe_refused()
        commands, is_all = self._batch()
        if not commands:
            self._due.clear()
            return False
        sent, answers = await self._send(commands)
        is_all &= len(sent) == len(commands)
        applied: dict[tuple[int, int], int] = {}
        for command, answer in zip(sent, answers, strict=True):
            entry = command.deliver
            if not isinstance(answer.result, Failed):
                applied[entry.source, entry.destination] = entry.seq
            else:
                is_all = False
                if answer.result.reason is Reason.TOO_MUCH_WORK:
                    break  # the rest goes into the next batch
                self._refused[entry.source, entry.destination] = None
        if not applied:
            return False
        # A confirmation deletes its channel's entries up to that number, so the last of each is enough.
        confirmations = [
            CellCommand(confirm={"source": source, "destination": destination, "seq": seq})
            for (source, destination), seq in applied.items()
        ]
        answers = await apply_all(self._host, self._host.cell_id, confirmations)
        confirmed = [not isinstance(answer.result, Failed) for answer in answers]
        # Otherwise entries may remain, and the same runs are scanned again.
        if is_all and all(confirmed):
            self._due.clear()
        return any(confirmed)

    async def _probe_refused(self) -> None:
        """Probes some refused channels, with backoff. One success resumes all, because they were probably
        refused for the same reason."""
        if not self._refused or self._host.now_s() < self._probe_due_s:
            return
        probed = list(islice(self._refused, PROBES_MAX))
        answers = await apply_all(
            self._host, self._cell_id, [_probe(*each) for each in probed], uses_reserve=True
        )
        if all(isinstance(answer.result, Failed) for answer in answers):
            for channel in probed:
                self._refused[channel] = self._refused.pop(channel)
            self._backoff_s = min(2 * self._backoff_s, _BACKOFF_S_MAX)
        else:
            self._due.update(self._runs[destination] for _, destination in self._refused)
            self._refused, self._backoff_s = {}, _BACKOFF_S_MIN
        self._probe_due_s = self._host.now_s() + self._backoff_s

    async def _send(self, commands: list[CellCommand]) -> tuple[list[CellCommand], Sequence[Answer]]:
        """Proposes a batch in the destination, and returns the proposed commands and their results. A full
        cell gets only the entries up to the removals, which free space."""
        try:
            if self._is_full:
                first = commands[0].deliver
                await apply_all(self._host, self._cell_id, [_probe(first.source, first.destination)])
                self._is_full = False
            answers = await apply_all(self._host, self._cell_id, commands)
            self._reserve_bytes = RESERVE_BYTES_MAX
        except RequestError as error:
            if error.reason is not Reason.NO_SPACE:
                raise
            self._is_full = True
            commands, left_bytes = _through_removals(commands, self._reserve_bytes)
            if not commands:
                raise
            answers = await apply_all(self._host, self._cell_id, commands, uses_reserve=True)
            if not all(isinstance(answer.result, Failed) for answer in answers):
                self._reserve_bytes = left_bytes
        return commands, answers

    def _note_posted(self) -> None:
        """Adds the runs with new entries to `_due`. After a change of the map or a move, that may be any
        run."""
        posted, shard_map = self._host.take_posted(self._cell_id), self._host.shard_map()
        if shard_map.version != self._version:
            owners = [*shard_map.owners, 0]  # HOME is last
            grouped = groupby(range(shards.HOME + 1), key=owners.__getitem__)
            listed = (list(run) for cell_id, run in grouped if cell_id == self._cell_id)
            runs = (range(run[0], run[-1] + 1) for run in listed)
            self._version, self._runs = shard_map.version, {shard: run for run in runs for shard in run}
            posted, self._refused = None, {}
        if posted is not None:
            self._due.update(self._runs[shard] for shard in posted)
        else:
            self._due = set(self._runs.values()) if next(outbox.waiting(self._host.state), None) else set()

    def _batch(self) -> tuple[list[CellCommand], bool]:
        """Returns the next entries, and whether they are certainly all."""
        state, commands, size_bytes, is_all = self._host.state, list[CellCommand](), 0, True
        # For a full cell, the batch is only searched for removals.
        limit_bytes = BYTES_MAX if self._is_full else self._host.batch_limit(self._cell_id).size_bytes
        for source, destination in self._channels():
            self._next_shard, before = destination + 1, len(commands)
            for entry in outbox.entries(state, source, destination, CHANNEL_ENTRIES_MAX):
                commands.append(CellCommand(deliver=entry))
                size_bytes += entry.ByteSize()
                if len(commands) == ENTRIES_MAX or size_bytes >= min(limit_bytes, BYTES_MAX):
                    return commands, False
            is_all &= len(commands) - before < CHANNEL_ENTRIES_MAX
        self._next_shard = 0
        return commands, is_all

    def _channels(self) -> Iterator[tuple[int, int]]:
        """Yields the channels with entries, round-robin from `_next_shard`. Those that `frames` carry, and
        refused ones, are skipped."""
        state, first, runs = self._host.state, self._next_shard, sorted(self._due, key=attrgetter("start"))
        later = (range(max(run.start, first), run.stop) for run in runs)
        earlier = (range(run.start, min(run.stop, first)) for run in runs)
        waiting = chain.from_iterable(outbox.waiting(state, run) for run in chain(later, earlier) if run)
        return (
            each
            for each in waiting
            if each not in self._refused and not self._host.is_streamed(self._cell_id, each)
        )


def _probe(source: int, destination: int) -> CellCommand:
    """The effect is never applied, but must be of a kind that every release knows."""
    return CellCommand(
        deliver={"source": source, "destination": destination, "effect": {"media_reader": True}}
    )


def _through_removals(commands: list[CellCommand], left_bytes: int) -> tuple[list[CellCommand], int]:
    """Returns each channel's entries up to its last removal that fits a budget, and the remaining budget. A
    channel is applied in order, so a removal cannot be sent without the entries before it."""
    chosen: list[CellCommand] = []
    for _, channel in groupby(commands, attrgetter("deliver.source", "deliver.destination")):
        ahead, ahead_bytes = list[CellCommand](), 0
        for command in channel:
            ahead.append(command)
            if not _is_removal(command.deliver.effect):
                ahead_bytes += command.ByteSize()
            elif ahead_bytes <= left_bytes:
                chosen += ahead
                ahead, ahead_bytes, left_bytes = [], 0, left_bytes - ahead_bytes
    return chosen, left_bytes


def _is_removal(effect: Effect) -> bool:
    """Returns whether an effect deletes data or revokes access, which a full disk must not block."""
    kind = effect.WhichOneof("effect")
    return kind in _REMOVALS or (
        kind == "change" and Message.FromString(effect.message).event.HasField("deleted")
    )
