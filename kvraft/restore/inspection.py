"""Inspects a data directory offline and read-only.

The log holds the node's identity and last index; the state holds the applied index. The commit index is not
stored, but is at least the applied index.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from kvraft.machine.errors import UnknownCommandError
from kvraft.process import exit_codes
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Entry, EntryKind, Index, Standing, Term
from kvraft.restore import state_reader
from kvraft.storage.data_directory import FORMAT_VERSION, DataDirectory
from kvraft.storage.errors import CorruptionError, DataDirectoryError, StorageError
from kvraft.storage.interfaces import Applied, Identity, LogStorage, RecoveredLog
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import FIRST_GENERATION
from kvraft.storage.state.generations import DAMAGED, generation_path
from kvraft.storage.state.mismatch_file import read_mismatch

_READ_BYTES = 1 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Log:
    """The log in a data directory."""

    path: Path
    identity: Identity
    recovered: RecoveredLog
    configuration: Configuration | None
    """The latest one, or None if only an unreadable state has it."""

    @property
    def term(self) -> Term:
        """The newest one that the node has heard of."""
        return self.recovered.hard_state.term

    @property
    def base_index(self) -> Index:
        return self.recovered.base_index

    @property
    def last_index(self) -> Index:
        return self.recovered.last_index

    @property
    def last_term(self) -> Term:
        return self.term_at(self.last_index) or Term(0)

    @property
    def position(self) -> tuple[Term, Index]:
        """Orders logs as an election does (5.4.1 of the Raft paper)."""
        return self.last_term, self.last_index

    def term_at(self, index: int) -> Term | None:
        """Returns the term of an entry, or None outside `base_index..last_index`."""
        if not self.base_index <= index <= self.last_index:
            return None
        terms = (term for start, term in reversed(self.recovered.term_starts) if start <= index)
        return next(terms, self.recovered.base_term)


@dataclass(frozen=True, slots=True, kw_only=True)
class Found(Log):
    """A node whose log and state are both readable."""

    data_format: int
    is_diverged: bool
    """Whether its state was found to differ from a majority's, or to be damaged."""
    has_mismatch: bool
    """Whether it has recorded that its rows do not match their digest."""
    applied: Applied
    """The last entry applied to the state on disk. It is committed."""
    revision: int
    """Of that state."""
    rows: int | None
    """How many were read and found as they were written; None: only a few were read."""
    history_problem: str = ""
    """Damage in the watch history, if that was read. A recovery does not need the history."""
    configuration: Configuration
    """The latest configuration in the log."""
    log_bytes: int
    state_bytes: int
    """On the disk, with the history of changes."""

    @property
    def log(self) -> Log:
        return self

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
    log: Log | None = None
    """Set if only the state is damaged."""

    @property
    def may_live(self) -> bool:
        """Returns whether its node may have data that others lack: it is running, another user can read
        it, or the check could not finish."""
        return self.exit_code != exit_codes.CORRUPTION


def inspect(path: Path, *, reads_all: bool = False) -> Found | Unreadable:
    """Describes a data directory. `reads_all` also verifies all rows, the digest and the watch history."""
    try:
        with contextlib.closing(DataDirectory.examine(path)) as directory:
            return _read(directory, reads_all=reads_all)
    except DataDirectoryError as error:
        return Unreadable(path=path, problem=str(error), exit_code=exit_codes.DATA_DIRECTORY_REFUSED)
    except CorruptionError as error:
        return Unreadable(path=path, problem=str(error), exit_code=exit_codes.CORRUPTION)
    except (StorageError, OSError, MemoryError) as error:
        problem = (
            f"the check could not finish: {str(error) or 'out of memory'}. This does not mean that the data "
            "is damaged: fix the problem and run the command again"
        )
        return Unreadable(path=path, problem=problem, exit_code=exit_codes.STORAGE_FAILURE)
    except UnknownCommandError as error:
        return Unreadable(path=path, problem=str(error), exit_code=exit_codes.UNKNOWN_COMMAND)


def entries_after(log: LogStorage, index: Index) -> Iterator[Entry]:
    """Yields the entries of a log that follow `index`. Raises CorruptionError."""
    while index < log.recovered.last_index:
        for entry in log.entries(Index(index + 1), log.recovered.last_index, _READ_BYTES):
            yield entry
            index = entry.index


def _read(directory: DataDirectory, *, reads_all: bool) -> Found | Unreadable:
    with contextlib.closing(SegmentedLog.examine(directory.log_directory)) as log:
        recovered = log.recovered
        installed = recovered.installed_snapshot
        generation = FIRST_GENERATION if installed is None else installed.generation
        try:
            applied, revision, rows, history_problem = state_reader.read_in_child(
                directory.state_directory, generation, reads_all=reads_all
            )
        except CorruptionError as error:
            configuration = _configuration_after(log, recovered.base_index)
            found = Log(
                path=directory.path, identity=log.identity, recovered=recovered, configuration=configuration
            )
            return Unreadable(
                path=directory.path, problem=str(error), exit_code=exit_codes.CORRUPTION, log=found
            )
        if not recovered.base_index <= applied.index <= recovered.last_index:
            raise CorruptionError(
                f"the state is at index {applied.index}, but the log holds the entries after "
                f"{recovered.base_index} up to {recovered.last_index}: the state or the log was lost or "
                "replaced"
            )
        files = generation_path(directory.state_directory, generation)
        mismatch = read_mismatch(files)
        return Found(
            path=directory.path,
            data_format=FORMAT_VERSION,
            identity=log.identity,
            recovered=recovered,
            is_diverged=recovered.hard_state.standing is Standing.DIVERGED
            or (files / DAMAGED).exists()
            or (mismatch is not None and mismatch.is_suspended),
            has_mismatch=mismatch is not None,
            applied=applied,
            revision=revision,
            rows=rows,
            history_problem=history_problem,
            configuration=_configuration_after(log, applied.index) or applied.configuration,
            log_bytes=_disk_bytes(directory.log_directory),
            state_bytes=_disk_bytes(directory.state_directory),
        )


def _configuration_after(log: LogStorage, index: Index) -> Configuration | None:
    """Returns the last configuration among the entries that follow `index`."""
    found = [entry.data for entry in entries_after(log, index) if entry.kind is EntryKind.CONFIGURATION]
    return Configuration.decode(found[-1]) if found else None


def _disk_bytes(directory: Path) -> int:
    """Returns a directory's disk usage."""
    paths = (Path(parent) / name for parent, _, names in os.walk(directory) for name in names)
    return sum(path.stat().st_blocks * 512 for path in paths)
