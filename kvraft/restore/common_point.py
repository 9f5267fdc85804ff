"""The last point of each cell's archive at which all cells agree on the effects between them.

The archives end at different moments, and each cell reads a chosen time by its own clock. If one cell has an
entry that depends on an entry that another has lost, a message or a deletion stays on one side for good:

    a delivery      depends on the command in the source, whose time it carries
    a confirmation  depends on the delivery in the destination; the source has deleted its copy

Each cell therefore ends before its first such entry, until no dependency is left open. What it has merely
sent stays in its outbox and is delivered after the restore. Every cell's restore reads the same few seconds
of all logs, so they all find the same points.
"""

from __future__ import annotations

import contextlib
from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from google.protobuf.message import DecodeError

from kvraft.backup.archive import catalog
from kvraft.backup.archive.catalog import Point
from kvraft.backup.archive.histories import History
from kvraft.backup.archive.names import Kind, format_time
from kvraft.backup.errors import BackupError
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.raft.types import EntryKind
from kvraft.restore.source import Source

APART_MS_MAX = 60_000
"""A cell whose archive ends earlier than this was stalled or down. The others are not set back to it
unasked."""
SKEW_MS = 5_000
"""The largest difference between the cells' clocks for which a common point is found."""
_COMMIT_MS = 100
"""An entry may still be on its way to the log so long after its timestamp."""
_NEVER = 1 << 62

_Channel = tuple[int, int]


@dataclass(frozen=True, slots=True)
class _Entry:
    index: int
    time_ms: int
    """Replicated time."""
    calendar_ms: int
    commands: list[CellCommand]
    """Its deliveries and confirmations."""


@dataclass(slots=True)
class _Tail:
    """The last seconds of one cell's log. Times are replicated time unless they say otherwise."""

    limit: Point
    known_since_ms: int
    """The calendar time from which the log files are continuous."""
    last_ms: int = 0
    """Of its last entry."""
    entries: list[_Entry] = field(default_factory=list)
    """Only those with commands."""


def end_of(history: History) -> Point:
    """Returns the last point of a history."""
    last = max((each for each in history.files if each.has_data), key=lambda each: (each.last, each.time_ms))
    return Point(last.last, last.time_ms, last.calendar_ms)


def find(
    source: Source, cell_id: int, limits: Mapping[int, tuple[History, Point]], owners: Sequence[int] = ()
) -> Point | None:
    """Returns where a cell must end, or None if it can keep everything up to its limit. `owners` are those of
    the shards at the end; they are needed if the limits are far apart. Raises BackupError, OSError."""
    history, own = limits[cell_id]
    for other_id, (_, limit) in limits.items():
        if limit.calendar_ms < own.calendar_ms - APART_MS_MAX and any(
            _depends_on(command, entry, limit, other_id, owners)
            for entry in _entries(source, history, limit.calendar_ms, own)
            for command in entry.commands
        ):
            raise _disagreement(
                f"the archive of cell {other_id} ends long before this cell's", limit.calendar_ms
            )
    newest_ms = max(limit.calendar_ms for _, limit in limits.values())
    common_ms = min(
        each.calendar_ms for _, each in limits.values() if each.calendar_ms >= newest_ms - APART_MS_MAX
    )
    tails = {each: _tail(source, *limits[each], common_ms - 2 * SKEW_MS) for each in limits}
    ends_ms = _ends_ms(tails, list(_essential(_dependencies(tails, common_ms))))
    if (
        first := next((each for each in tails[cell_id].entries if each.time_ms > ends_ms[cell_id]), None)
    ) is None:
        return None
    if first.calendar_ms < common_ms - SKEW_MS:
        raise _disagreement("the cells' clocks were seconds apart", None)
    # Other cells count on this time, so the entries of the same millisecond go too.
    same = (
        each for each in _entries(source, history, first.calendar_ms, own) if each.time_ms >= first.time_ms
    )
    return Point(next(same).index - 1, -1, first.calendar_ms - 1)


def _disagreement(cause: str, common_ms: int | None) -> BackupError:
    time = (
        "a time at which the clocks were right" if common_ms is None else f"--until {format_time(common_ms)}"
    )
    return BackupError(
        f"{cause}, so some messages would be on only one side of a conversation. Restore all cells to "
        f"{time}, or add --accept-inconsistency"
    )


def _depends_on(command: CellCommand, entry: _Entry, end: Point, cell_id: int, owners: Sequence[int]) -> bool:
    """Returns whether a command needs what a cell did after the end of its archive."""
    is_delivery = command.HasField("deliver")
    shard = command.deliver.source if is_delivery else command.confirm.destination
    is_later = (
        command.deliver.effect.clock_ms > end.time_ms if is_delivery else entry.calendar_ms > end.calendar_ms
    )
    return is_later and (owners[shard] if shard < len(owners) else 0) == cell_id


def _entries(source: Source, history: History, since_ms: int, limit: Point) -> Iterator[_Entry]:
    """Yields the batches of commands from a calendar time on. A damaged file fails its own cell's restore."""
    logs = catalog.of_kind(history.files, Kind.LOG)
    index = time_ms = 0
    with contextlib.closing(
        source.logs((f for f in logs if f.calendar_ms >= since_ms), source.keys[0])
    ) as files:
        for file, contents in files:
            for entry in () if isinstance(contents, BackupError) else contents[0]:
                if entry.index <= index or entry.kind is not EntryKind.COMMAND:
                    continue
                with contextlib.suppress(DecodeError):  # the machine ignores a malformed batch
                    batch = CommandBatch.FromString(entry.data)
                    if entry.index > limit.index and batch.time_ms > limit.time_ms:
                        return
                    index, time_ms = entry.index, max(time_ms, batch.time_ms)
                    if time_ms - file.lead_ms >= since_ms:
                        yield _Entry(index, time_ms, time_ms - file.lead_ms, list(_exchanges(batch)))


def _exchanges(batch: CommandBatch) -> Iterator[CellCommand]:
    """Yields copies of the deliveries and confirmations without their messages, which would fill the
    memory."""
    for group in batch.groups:
        for command in map(Command.FromString, group.commands):
            for each in command.list.commands or (command,):
                if (kind := each.cell.WhichOneof("command")) in ("deliver", "confirm"):
                    entry = getattr(each.cell, kind)
                    fields = {"source": entry.source, "destination": entry.destination, "seq": entry.seq}
                    yield CellCommand(**{kind: fields | {"effect": {"clock_ms": entry.effect.clock_ms}}})  # type: ignore[arg-type]


def _tail(source: Source, history: History, limit: Point, since_ms: int) -> _Tail:
    periods = [first for first, _ in catalog.ranges(history.files) if first <= limit.calendar_ms]
    tail = _Tail(limit, max([since_ms, *periods[-1:]]))
    for entry in _entries(source, history, since_ms, limit):
        tail.last_ms = entry.time_ms
        tail.entries += [entry] if entry.commands else []
    return tail


class _Dependency(NamedTuple):
    """A cell's entry at a time needs another cell's entries up to a time."""

    cell_id: int
    time_ms: int
    other_id: int
    needed_ms: int


def _dependencies(tails: Mapping[int, _Tail], common_ms: int) -> Iterator[_Dependency]:
    """Yields them in the order of each cell's log."""
    deliveries = defaultdict[_Channel, list[tuple[int, int, int]]](list)
    confirmed, owners = dict[_Channel, int](), dict[int, int]()
    for cell_id, entry, command in _commands(tails):
        if command.HasField("deliver"):
            each = command.deliver
            insort(deliveries[each.source, each.destination], (each.seq, entry.time_ms, cell_id))
            owners[each.destination] = cell_id
        else:
            each = command.confirm
            confirmed[each.source, each.destination], owners[each.source] = each.seq, cell_id
    # An archive that ends amid a millisecond may lack a command with the time of its last entry.
    open_ms = {n: t.last_ms for n, t in tails.items() if t.limit.time_ms < t.last_ms + _COMMIT_MS}
    # Before this time, the delivery that a confirmation follows may precede the tails.
    known_ms = min(common_ms, max(common_ms - SKEW_MS, *(t.known_since_ms + 1_000 for t in tails.values())))
    recent = [cell_id for cell_id, tail in tails.items() if tail.limit.calendar_ms >= common_ms]
    for cell_id, entry, command in _commands(tails):
        need = partial(_Dependency, cell_id, entry.time_ms)
        if command.HasField("deliver"):
            each, sent_ms = command.deliver, command.deliver.effect.clock_ms
            is_confirmed = confirmed.get((each.source, each.destination), 0) >= each.seq
            for other_id in [owners[each.source]] if each.source in owners else set(recent) - {cell_id}:
                yield need(
                    other_id, _NEVER if sent_ms == open_ms.get(other_id) and not is_confirmed else sent_ms
                )
            continue
        each = command.confirm
        found = deliveries.get((each.source, each.destination), [])
        if (at := bisect_left(found, (each.seq,))) < len(found):
            yield need(found[at][2], found[at][1])
        elif entry.calendar_ms > known_ms:
            yield need(cell_id, _NEVER)


def _essential(dependencies: Iterable[_Dependency]) -> Iterator[_Dependency]:
    """Omits those that an earlier entry implies, which leaves at most one for each millisecond and pair."""
    highest_ms: dict[tuple[int, int], int] = {}
    for each in dependencies:
        if each.needed_ms > highest_ms.get((each.cell_id, each.other_id), 0):
            highest_ms[each.cell_id, each.other_id] = each.needed_ms
            yield each


def _commands(tails: Mapping[int, _Tail]) -> Iterator[tuple[int, _Entry, CellCommand]]:
    for cell_id, tail in tails.items():
        for entry in tail.entries:
            for command in entry.commands:
                yield cell_id, entry, command


def _ends_ms(tails: Mapping[int, _Tail], dependencies: Sequence[_Dependency]) -> dict[int, int]:
    """Returns the latest time of each cell at which no entry needs a later one of another."""
    ends_ms = {cell_id: max(tail.limit.time_ms, tail.last_ms) for cell_id, tail in tails.items()}
    while unmet := [
        d for d in dependencies if d.time_ms <= ends_ms[d.cell_id] and d.needed_ms > ends_ms[d.other_id]
    ]:
        for each in unmet:
            ends_ms[each.cell_id] = min(ends_ms[each.cell_id], each.time_ms - 1)
    return ends_ms
