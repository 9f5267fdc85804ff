"""The state of a cell at a given time, from a base of the log archive and the entries after it."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from google.protobuf.message import DecodeError

from kvraft.backup.archive import catalog
from kvraft.backup.archive.catalog import Point
from kvraft.backup.archive.histories import History
from kvraft.backup.archive.names import File, Kind, format_time, time_of
from kvraft.backup.archive.verification import verify_base
from kvraft.backup.errors import BackupError
from kvraft.backup.parts import Backup
from kvraft.internal.v1.command_pb2 import CommandBatch
from kvraft.machine.errors import UnknownCommandError
from kvraft.machine.machine import Machine
from kvraft.node.protocols.levels import FeatureLevelError
from kvraft.raft.types import Entry, EntryKind
from kvraft.restore.new_cluster import apply_entry
from kvraft.restore.restoring import check_supported, receive
from kvraft.restore.source import Source
from kvraft.storage.state import LayeredState, open_received

_FLUSH_BYTES = 32 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Replayed:
    """A state that has been written to a directory."""

    generation: int
    backup: Backup
    """What a backup of it would say, apart from its numbers of rows."""
    calendar_ms: int
    """It holds every write that was acknowledged before this time."""
    skipped: list[str]
    """Why newer bases were not used."""


def replay(
    source: Source,
    history: History,
    key: bytes,
    until: Point | None,
    target: Path,
    *,
    stops_at_gap: bool = False,
) -> Replayed:
    """Writes the state at a point, or the latest, to `target / "state"`. Raises BackupError, StorageError,
    OSError."""
    bases = [each for each in history.bases if until is None or each.last <= until.index]
    if not bases:
        raise no_base([history], None if until is None else until.calendar_ms)
    skipped: list[str] = []
    base, backup = _intact_base(source, bases, key, skipped)
    check_supported(backup)
    generation = receive(source.downloads.path(base), key, backup, target / "state")
    with contextlib.closing(open_received(target / "state", generation)) as state:
        applied = state.applied
        state.mark_applied(
            applied.index, applied.term, replace(applied.configuration, level=backup.feature_level)
        )
        player = _Player(state, base, until)
        try:
            player.play(source, history.files, key, skipped)
        except BackupError:
            if not stops_at_gap:
                raise
        state.flush_now()
        backup = replace(
            backup,
            feature_level=state.applied.configuration.level,
            revision=player.machine.revision,
            index=state.applied.index,
            term=state.applied.term,
            clock=time_of(player.machine.clock_ms),
            state_digest=state.applied.digest,
        )
    return Replayed(generation=generation, backup=backup, calendar_ms=player.calendar_ms, skipped=skipped)


def no_base(lineage: Sequence[History], until_ms: int | None) -> BackupError:
    """Returns the error for a time, or the end, that no base of a cell's histories precedes."""
    periods = [each for history in lineage for each in catalog.ranges(history.files)]
    if not periods:
        return BackupError("it has no base for this cell")
    if until_ms is not None:
        cell_id = lineage[0].cell_id
        advice = f". If cell {cell_id} was added after the chosen time, restore without it" if cell_id else ""
        return BackupError(f"the earliest reachable time is {format_time(min(periods)[0])}{advice}")
    return _unreachable("its newest files have no base", periods[-1][1])


def _unreachable(cause: str, time_ms: int) -> BackupError:
    time = format_time(time_ms)
    return BackupError(f"{cause}. The last reachable time is {time} (--until {time})")


def _intact_base(source: Source, bases: list[File], key: bytes, problems: list[str]) -> tuple[File, Backup]:
    """Returns the newest base that passes verification. An earlier one only needs a longer replay."""
    for base in reversed(bases):
        try:
            return base, verify_base(base, source.downloads, key)
        except BackupError as error:
            problems.append(f"{base.name} is unusable: {error}")
    raise BackupError(f"{problems[0]}. There is no earlier intact base, so no time up to there is reachable")


class _Player:
    """Applies log files to a state."""

    def __init__(self, state: LayeredState, base: File, until: Point | None) -> None:
        self._state, self._until = state, until
        self.machine = Machine(state)
        self._played = base
        """The last file, which may have been applied only up to `until`."""

    @property
    def _has_arrived(self) -> bool:
        until, played = self._until, self._played
        return until is not None and played.last >= until.index and played.calendar_ms >= until.calendar_ms

    @property
    def calendar_ms(self) -> int:
        """The time up to which the state is complete."""
        return self._until.calendar_ms if self._until and self._has_arrived else self._played.calendar_ms

    def play(self, source: Source, history: Collection[File], key: bytes, skipped: Sequence[str]) -> None:
        """Raises BackupError unless it reaches the time, or else the end of the history. `skipped` says why
        a later base was not used, which is then the cause of a gap."""
        damage, start = "", (self._played.last, self._played.time_ms)
        wanted = [each for each in catalog.of_kind(history, Kind.LOG) if (each.last, each.time_ms) > start]
        with contextlib.closing(source.logs(wanted, key)) as logs:
            for file, contents in logs:
                index = self._state.applied.index
                if self._has_arrived or file.first > index + 1:
                    break
                if (file.last, file.time_ms) <= (index, self._played.time_ms):
                    continue
                if isinstance(contents, BackupError):  # an overlapping file may have the same entries
                    damage = damage or str(contents)
                    continue
                self._play_file(file, contents[0][index + 1 - file.first :], contents[1])
                damage = ""
        damage = damage or next(iter(skipped), "")
        index = self._state.applied.index
        if self._has_arrived:
            return
        if later := [each for each in history if each.last > index and each.has_data]:
            resumed = min(each.first if each.kind is Kind.LOG else each.last + 1 for each in later)
            raise _unreachable(
                damage or f"the log entries {index + 1} to {resumed - 1} are missing", self.calendar_ms
            )
        if self._until is not None:
            until = format_time(self._until.calendar_ms)
            raise _unreachable(damage or f"it ends before {until}", self.calendar_ms)

    def _play_file(self, file: File, entries: Iterable[Entry], digest: int | None) -> None:
        state, until = self._state, self._until
        for entry in entries:
            if until is not None and entry.index > until.index and _time_ms(entry) > until.time_ms:
                break
            try:
                apply_entry(self.machine, state, entry)
            except (FeatureLevelError, UnknownCommandError) as error:
                raise _unreachable(f"{file.name} needs a newer version: {error}", self.calendar_ms) from None
            if state.memory_bytes >= _FLUSH_BYTES:
                state.flush_now()
        if state.applied.index == file.last and digest not in (None, state.applied.digest):
            raise _unreachable(f"the state after {file.name} differs from the cell's", self.calendar_ms)
        self._played = file


def _time_ms(entry: Entry) -> int:
    """Returns the leader's timestamp, or 0 if the entry has none."""
    with contextlib.suppress(DecodeError):
        return CommandBatch.FromString(entry.data).time_ms if entry.kind is EntryKind.COMMAND else 0
    return 0
