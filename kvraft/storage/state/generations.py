"""The generations of the state, in `<data directory>/state/<8-digit number>/`.

A received snapshot or a rewrite creates a generation next to the current one, in three steps:

1. Its files and their directory entries are made durable.
2. The log records an `InstalledSnapshot` with its number. This is the commit point.
3. The previous generation is deleted.

A crash before step 2 leaves the old state with the old log, and one after it the new state with the new log.
A separate pointer file could not change atomically with the log. Startup deletes the other generations.
"""

from __future__ import annotations

import contextlib
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path

from kvraft.api.digest import MASK, row_hash
from kvraft.process.directories import create_directory, fsync_directory
from kvraft.raft.configuration import NOBODY, Configuration
from kvraft.raft.types import Index, SnapshotMetadata, Term
from kvraft.storage.errors import DataDirectoryError, StorageError, storage_error
from kvraft.storage.interfaces import Applied
from kvraft.storage.state.lmdb_engine import KEY_BYTES_MAX, LmdbEngine
from kvraft.storage.state.rewrite import RewriteTarget
from kvraft.storage.state.store import LayeredState

FIRST_GENERATION = 1
"""The current generation until the log records a snapshot."""
COMMIT_BYTES = 8 << 20
"""The size of the transactions that load a snapshot, which bounds their memory."""

DAMAGED = "DAMAGED"
"""A file in a generation that was found to be damaged (`kvraft.server.scans`)."""

_UNFINISHED = "new"
_numbering_lock = threading.Lock()
"""Keeps a snapshot and a concurrent rewrite from choosing the same number."""


def open_state(directory: Path, generation: int, *, configuration: Configuration = NOBODY) -> LayeredState:
    """Opens the generation that the log names at startup, and deletes the others. If there is none, the first
    is created with `configuration`. Raises DataDirectoryError, StorageError, CorruptionError."""
    path = generation_path(directory, generation)
    with _errors_of(directory):
        create_directory(directory)
        if generation == FIRST_GENERATION and not _generations(directory):
            _create_first(directory, configuration)
        for other in _generations(directory):
            # If the start is about to fail, another generation may be the only copy of the data.
            if other != generation and path.exists():
                shutil.rmtree(generation_path(directory, other))
    return _open(path)


def examine_state(directory: Path, generation: int) -> LayeredState:
    """Opens a generation read-only. No other process may be writing it, and a damaged file may crash this
    one. Raises DataDirectoryError, StorageError, CorruptionError."""
    return _open(generation_path(directory, generation), read_only=True)


def open_received(directory: Path, generation: int) -> LayeredState:
    """Opens an installed snapshot on a running node. It leaves the slow deletion of older generations to
    `discard_superseded`. Raises DataDirectoryError, StorageError, CorruptionError."""
    return _open(generation_path(directory, generation))


def discard_superseded(directory: Path, generation: int) -> None:
    """Deletes the generations before this one. Later ones stay, because a snapshot may be arriving. Open
    views remain valid, because their files stay mapped.

    It is slow, so call it in a background thread. Raises StorageError.
    """
    with _errors_of(directory):
        for other in _generations(directory):
            if other < generation:
                shutil.rmtree(generation_path(directory, other))


def discard_state(directory: Path, generation: int) -> None:
    """Deletes an abandoned or replaced generation, if it exists. Open views remain valid. Call it in a
    background thread. Raises StorageError."""
    with _errors_of(directory), contextlib.suppress(FileNotFoundError):
        shutil.rmtree(generation_path(directory, generation))


def receive_state(directory: Path) -> StateReceiver:
    """Creates a generation for a snapshot. Raises StorageError."""
    # A crash before `finish` discards the generation, so its commits need no fsync.
    generation, engine = _create_next(directory, sync_commits=False)
    return StateReceiver(directory, generation, engine)


def create_rewrite_target(directory: Path) -> RewriteTarget:
    """Creates a generation for a rewrite. Its commits are synced, because the log may switch to it after any
    flush once it is complete. Raises StorageError."""
    generation, engine = _create_next(directory, sync_commits=True)

    def sync_directories() -> None:
        with _errors_of(directory):
            fsync_directory(generation_path(directory, generation))
            fsync_directory(directory)

    return RewriteTarget(generation, engine, sync_directories)


class StateReceiver:
    """Implements `kvraft.storage.interfaces.SnapshotReceiver`.

    Invariant: `_digest` covers all rows up to `_last_key`, whether committed or still in `_rows`.
    """

    def __init__(self, directory: Path, generation: int, engine: LmdbEngine) -> None:
        """See `receive_state`."""
        self.generation = generation
        self._directory = directory
        self._path = generation_path(directory, generation)
        self._engine = engine
        self._rows: list[tuple[bytes, bytes]] = []
        self._rows_bytes = 0
        self._last_key = b""
        self._digest = 0
        self._lock = threading.Lock()
        """Keeps `abandon` from closing the environment while another thread writes it."""

    def write_rows(self, rows: list[tuple[bytes, bytes]]) -> None:
        with self._lock:
            for key, value in rows:
                # LMDB's append mode would skip such a row, although the digest includes it.
                if key <= self._last_key:
                    raise ValueError(f"row {key[:32].hex()} does not follow row {self._last_key[:32].hex()}")
                if len(key) > KEY_BYTES_MAX:
                    raise ValueError(f"a key has {len(key)} bytes; the limit is {KEY_BYTES_MAX}")
                self._last_key = key
                self._digest += row_hash(key, value)
                self._rows_bytes += len(key) + len(value)
            self._rows.extend(rows)
            if self._rows_bytes >= COMMIT_BYTES:
                self._commit()

    def finish(self, metadata: SnapshotMetadata, digest: int, *, accepts_mismatch: bool = False) -> None:
        with self._lock:
            if self._digest & MASK != digest and not accepts_mismatch:
                raise ValueError(
                    f"the received rows have digest {self._digest & MASK:016x}, but the sender's state has "
                    f"{digest:016x}"
                )
            self._commit()
            applied = Applied(
                index=metadata.index,
                term=metadata.term,
                configuration=metadata.configuration,
                digest=digest,
            )
            self._engine.write((), applied)
            # The data and both directory entries must be durable before the log refers to them.
            self._engine.sync()
            self._engine.close()
            with _errors_of(self._path):
                fsync_directory(self._path)
                fsync_directory(self._directory)

    def abandon(self) -> None:
        with self._lock:
            self._engine.close()
            with contextlib.suppress(StorageError):  # the next start deletes it
                discard_state(self._directory, self.generation)

    def _commit(self) -> None:
        self._engine.append(self._rows)
        self._rows, self._rows_bytes = [], 0


def _create_next(directory: Path, *, sync_commits: bool) -> tuple[int, LmdbEngine]:
    """Creates an empty generation with a higher number than any existing one."""
    with _errors_of(directory), _numbering_lock:
        generation = max(_generations(directory), default=FIRST_GENERATION) + 1
        try:
            return generation, LmdbEngine.create(
                generation_path(directory, generation), sync_commits=sync_commits
            )
        except (OSError, StorageError):
            shutil.rmtree(generation_path(directory, generation), ignore_errors=True)
            raise


def _create_first(directory: Path, configuration: Configuration) -> None:
    """Creates the empty first generation. No log record commits it, so a rename does. Otherwise a crash could
    leave a partial environment, which the next start would report as corrupt."""
    unfinished = directory / _UNFINISHED
    if unfinished.exists():
        shutil.rmtree(unfinished)
    engine = LmdbEngine.create(unfinished)
    engine.write((), Applied(index=Index(0), term=Term(0), configuration=configuration, digest=0))
    engine.close()
    fsync_directory(unfinished)
    unfinished.rename(generation_path(directory, FIRST_GENERATION))
    fsync_directory(directory)


def _open(path: Path, *, read_only: bool = False) -> LayeredState:
    if not path.exists():
        raise DataDirectoryError(
            f"the state {path} referenced by the log is missing; move the data directory aside, run `kvctl "
            "member reseed` for this node, and start it again"
        )
    with _errors_of(path):
        return LayeredState(LmdbEngine.open(path, read_only=read_only), configuration=NOBODY)


def _generations(directory: Path) -> list[int]:
    return [int(entry.name) for entry in directory.iterdir() if len(entry.name) == 8 and entry.name.isdigit()]


def generation_path(directory: Path, generation: int) -> Path:
    """Returns the directory of a generation."""
    return directory / f"{generation:08}"


@contextlib.contextmanager
def _errors_of(path: Path) -> Iterator[None]:
    """Converts OSError to a StorageError that names the path."""
    try:
        yield
    except OSError as error:
        raise storage_error(error, f"{path}: {error}; check the disk before restarting this node") from error
