"""Inspects a data directory offline and read-only.

The log holds the node's identity and last index; the state holds the applied index. The commit index is not
stored, but is at least the applied index.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from dataclasses import dataclass
from multiprocessing import get_context
from pathlib import Path

from kvraft.machine.errors import UnknownCommandError
from kvraft.machine.machine import read_revision
from kvraft.process import exit_codes
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Entry, EntryKind, Index, Standing, Term
from kvraft.storage.data_directory import FORMAT_VERSION, DataDirectory
from kvraft.storage.errors import CorruptionError, DataDirectoryError, StorageError
from kvraft.storage.interfaces import Applied, Identity, LogStorage
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import FIRST_GENERATION, examine_state
from kvraft.storage.state.generations import DAMAGED, generation_path

_READ_BYTES = 1 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Found:
    """A node as its data directory has it."""

    path: Path
    data_format: int
    identity: Identity
    term: Term
    """The newest one that it has heard of."""
    is_diverged: bool
    """Whether its state was found to differ from a majority's, or to be damaged."""
    first_index: Index
    """The index of the log's first entry."""
    last_index: Index
    last_term: Term
    """Of the last entry."""
    torn_bytes: int
    """The size of a torn write, which the next start truncates."""
    applied: Applied
    """The last entry applied to the state on disk. It is committed."""
    revision: int
    """Of that state."""
    rows: int | None
    """How many were read and found as they were written; None: only a few were read."""
    configuration: Configuration
    """The latest configuration in the log."""
    log_bytes: int
    state_bytes: int
    """On the disk, with the history of changes."""

    @property
    def is_voter(self) -> bool:
        return self.identity.node_id in self.configuration.voters


@dataclass(frozen=True, slots=True, kw_only=True)
class Unreadable:
    """A data directory that cannot be read, or not reliably."""

    path: Path
    problem: str
    exit_code: int
    """With which a node would end that is started on it."""

    @property
    def may_live(self) -> bool:
        """Returns whether its node may have data that others lack: it is running, or another user can read
        it."""
        return self.exit_code != exit_codes.CORRUPTION


def inspect(path: Path, *, reads_all: bool = False) -> Found | Unreadable:
    """Describes a data directory. `reads_all` also verifies each row's checksum and the state's digest."""
    try:
        with contextlib.closing(DataDirectory.examine(path)) as directory:
            return _read(directory, reads_all=reads_all)
    except DataDirectoryError as error:
        return Unreadable(path=path, problem=str(error), exit_code=exit_codes.DATA_DIRECTORY_REFUSED)
    except CorruptionError as error:
        return Unreadable(path=path, problem=str(error), exit_code=exit_codes.CORRUPTION)
    except (StorageError, OSError) as error:
        return Unreadable(path=path, problem=str(error), exit_code=exit_codes.STORAGE_FAILURE)
    except UnknownCommandError as error:
        return Unreadable(path=path, problem=str(error), exit_code=exit_codes.UNKNOWN_COMMAND)


def survivor(found: Sequence[Found | Unreadable]) -> Found | None:
    """Returns the node that has the most of what the cluster was promised, as an election would decide (5.4.1
    of the Raft paper): the one whose last entry has the highest term, and then the highest index. None: none
    can be read, one may live that cannot, or they are not of one cluster."""
    if any(isinstance(each, Unreadable) and each.may_live for each in found):
        return None
    nodes = [each for each in found if isinstance(each, Found) and not each.is_diverged]
    if len({each.identity.cluster_id for each in nodes}) != 1:
        return None
    return max(
        nodes,
        key=lambda each: (each.last_term, each.last_index, each.is_voter, -each.identity.node_id),
    )


def entries_after(log: LogStorage, index: Index) -> Iterator[Entry]:
    """Yields the entries of a log that follow `index`. Raises CorruptionError."""
    while index < log.recovered.last_index:
        for entry in log.entries(Index(index + 1), log.recovered.last_index, _READ_BYTES):
            yield entry
            index = entry.index


def _read(directory: DataDirectory, *, reads_all: bool) -> Found:
    with contextlib.closing(SegmentedLog.examine(directory.log_directory)) as log:
        recovered = log.recovered
        installed = recovered.installed_snapshot
        generation = FIRST_GENERATION if installed is None else installed.generation
        applied, revision, rows = _read_state_in_child(directory.state_directory, generation, reads_all)
        if not recovered.base_index <= applied.index <= recovered.last_index:
            raise CorruptionError(
                f"the state is at index {applied.index}, but the log holds the entries after "
                f"{recovered.base_index} up to {recovered.last_index}: the state or the log was lost or "
                "replaced"
            )
        configuration = applied.configuration
        for entry in entries_after(log, applied.index):
            if entry.kind is EntryKind.CONFIGURATION:
                configuration = Configuration.decode(entry.data)
        return Found(
            path=directory.path,
            data_format=FORMAT_VERSION,
            identity=log.identity,
            term=recovered.hard_state.term,
            is_diverged=recovered.hard_state.standing is Standing.DIVERGED
            or (generation_path(directory.state_directory, generation) / DAMAGED).exists(),
            first_index=Index(recovered.base_index + 1),
            last_index=recovered.last_index,
            last_term=recovered.term_starts[-1][1] if recovered.term_starts else recovered.base_term,
            torn_bytes=recovered.torn_bytes,
            applied=applied,
            revision=revision,
            rows=rows,
            configuration=configuration,
            log_bytes=_disk_bytes(directory.log_directory),
            state_bytes=_disk_bytes(directory.state_directory),
        )


def _read_state_in_child(
    directory: Path, generation: int, reads_all: bool
) -> tuple[Applied, int, int | None]:
    """Reads the state in a child process, because LMDB maps its file, and a damaged one can crash the
    reader."""
    with ProcessPoolExecutor(max_workers=1, mp_context=get_context("spawn")) as reader:
        try:
            return reader.submit(_read_state, directory, generation, reads_all).result()
        except BrokenProcessPool:
            raise CorruptionError(f"{directory} is damaged: the process reading it crashed") from None


def _read_state(directory: Path, generation: int, reads_all: bool) -> tuple[Applied, int, int | None]:
    with contextlib.closing(examine_state(directory, generation)) as state:
        return state.applied, read_revision(state), state.verify() if reads_all else None


def _disk_bytes(directory: Path) -> int:
    """Returns a directory's disk usage."""
    paths = (Path(parent) / name for parent, _, names in os.walk(directory) for name in names)
    return sum(path.stat().st_blocks * 512 for path in paths)
