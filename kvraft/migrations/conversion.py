"""Applies migration steps to a state, whether it comes from a data directory or from a backup."""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Sequence
from contextlib import closing
from pathlib import Path

from kvraft.api.digest import MASK, row_hash
from kvraft.backup.parts import Backup
from kvraft.machine.machine import read_memory
from kvraft.machine.users.check import StateCheck
from kvraft.migrations.progress import Progress
from kvraft.migrations.sorting import Sorter
from kvraft.migrations.source import WHOLE_HISTORY, Replayed
from kvraft.migrations.steps import Step, steps_from
from kvraft.raft.types import SnapshotMetadata
from kvraft.storage.chunks import chunks
from kvraft.storage.errors import CorruptionError
from kvraft.storage.interfaces import StateReader
from kvraft.storage.state import discard_state, open_received, receive_state

_HISTORY_FLUSH_BYTES = 16 << 20
_CHECKED_ROWS = 1_000


def convert(
    state: StateReader,
    steps: Sequence[Step],
    directory: Path,
    *,
    metadata: SnapshotMetadata,
    row_count: int,
    progress: Progress,
) -> int:
    """Writes the converted state durably as a new generation in `directory`, and returns the generation."""
    rows = progress.track(f"convert rows to format {steps[0].target}", steps[0].rows(state), row_count)
    generation = _write(rows, directory, metadata, progress)
    if len(steps) == 1:
        return generation
    with closing(open_received(directory, generation)) as between:
        last = convert(
            between, steps[1:], directory, metadata=metadata, row_count=row_count, progress=progress
        )
    discard_state(directory, generation)
    return last


def convert_backup(backup: Backup, directory: Path, loaded: int, metadata: SnapshotMetadata) -> int:
    """Replaces generation `loaded`, which holds the rows of an old backup. Returns the new generation."""
    steps, progress = steps_from(backup.data_format), Progress()
    assert steps, backup.data_format
    with closing(open_received(directory, loaded)) as old:
        generation = convert(
            old, steps, directory, metadata=metadata, row_count=backup.row_count, progress=progress
        )
    discard_state(directory, loaded)
    verify(directory, generation, progress)
    return generation


def _write(
    rows: Iterable[tuple[bytes, bytes]], directory: Path, metadata: SnapshotMetadata, progress: Progress
) -> int:
    with tempfile.TemporaryFile(dir=directory, buffering=1 << 16) as file:
        sorter, digest, count = Sorter(file), 0, 0
        for key, value in rows:
            sorter.add(key, value)
            digest += row_hash(key, value)
            count += 1
        receiver = receive_state(directory)
        try:
            for chunk in chunks(progress.track("write rows", sorter.sorted(), count)):
                receiver.write_rows(chunk)
            receiver.finish(metadata, digest & MASK)
        except BaseException:
            receiver.abandon()
            raise
    return receiver.generation


def copy_history(
    old: Replayed, steps: Sequence[Step], directory: Path, generation: int, progress: Progress
) -> None:
    """Adds the watch history to a converted state. The node applies its retention limits after it starts."""
    with closing(open_received(directory, generation)) as state:
        last_revision, clock_ms = read_memory(state)
        state.history.begin(old.oldest_revision - 1, WHOLE_HISTORY)
        pending_bytes = 0
        total = last_revision - old.oldest_revision
        for revision, changes in progress.track("copy watch history", old.history, total):
            converted = changes
            for step in steps:
                converted = [step.change(change) for change in converted]
            state.history.record([(revision, converted)], clock_ms)
            pending_bytes += sum(len(row or b"") for _, row, _ in converted)
            if pending_bytes + state.memory_bytes >= _HISTORY_FLUSH_BYTES:
                state.flush_now()
                pending_bytes = 0
        state.flush_now()


def verify(directory: Path, generation: int, progress: Progress) -> None:
    """Reads a state back and checks its checksums, digest and invariants. Raises CorruptionError."""
    progress.report("verify", percent=0)
    with closing(open_received(directory, generation)) as state:
        state.verify()
        check = StateCheck(state)
        while check.step(_CHECKED_ROWS) and not check.findings:
            progress.report("verify", percent=int(100 * check.progress))
    if check.findings:
        invariant, subject, detail = check.findings[0]
        raise CorruptionError(
            f"the migrated state violates an invariant ({invariant}, {subject}: {detail}). "
            "The original data is unchanged"
        )
