"""The directory that is a node: one process at a time, a known format, private to its owner.

    LOCK      flock'ed for as long as a process uses the directory; holds its pid
    FORMAT    the version of everything in here, so that an older program refuses a newer directory
    CELL      the cell that the node was created in, unless that is 0
    MIGRATION the log position that the nodes agreed to migrate from (`kvraft.migrations`), if they did
    REMOVED   there if the node was removed from its cluster, and is never to start again
    log/      the Raft log (`kvraft.storage.log`); the node is initialised when it has a segment
    state/    the states, one directory per generation (`kvraft.storage.state`)
    rehearsal/, archive-rehearsal/  the files of a running restore test; deleted by a start
    new.tmp/  another node in the making, which is to take the place of this one; deleted by a start
    new/      the same when it is whole: the next start finishes the exchange
    replaced/ the node that was exchanged: a data directory of its own, for its owner to delete

FORMAT comes into being whole, by rename, before anything else is put here; the first segment of the
log in the same way, before the first state. So a crash at any moment of the first start leaves a directory
that is either not initialised, and can be, or a node. One that has a state and no log has lost its
votes, and is refused.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import shutil
from pathlib import Path

from kvraft.process.directories import create_directory, fsync_directory, remove_tree
from kvraft.storage.errors import DataDirectoryError
from kvraft.storage.interfaces import DiskSpace

FORMAT_VERSION = 9
MIGRATED_FORMATS = (2,)
"""The earlier formats that were released. `kvraft.migrations` converts them."""

_CELL = "CELL"
_LOCK = "LOCK"
_FORMAT = "FORMAT"
_FORMAT_TEMPORARY = "FORMAT.tmp"
_REMOVED = "REMOVED"
_SEGMENT = re.compile(r"[0-9a-f]{16}\.log")
_NEW_UNFINISHED = "new.tmp"
_NEW = "new"
REPLACED = "replaced"
BACKUP_SCRATCH, ARCHIVE_SCRATCH = "rehearsal", "archive-rehearsal"
_PARTS = ("log", "state")
_OWNER_BYTES = 32
"""Of LOCK: always as many, so that it is written over and needs no room."""
_FOREIGN_ALLOWED = {_LOCK, _FORMAT_TEMPORARY, "lost+found"}
"""What an empty file system, or a first start that was cut short, may have left."""


class DataDirectory:
    """Held by this process until `close`."""

    __slots__ = ("_lock_descriptor", "path")

    def __init__(self, path: Path, lock_descriptor: int) -> None:
        """See `open`."""
        self.path = path
        self._lock_descriptor = lock_descriptor

    @classmethod
    def open(cls, path: Path) -> DataDirectory:
        """Takes the directory for this process; makes it if it is missing.

        Raises DataDirectoryError if another process has it, if its format is newer, if it holds
        something that is not kvraft's or lacks its log, or if the file system refuses any of it.
        """
        try:
            create_directory(path)
            descriptor = _lock(path)
            try:
                _check_format(path)
                _finish_exchange(path)
                create_directory(path / "log")
                create_directory(path / "state")
                fsync_directory(path)
                _check_access(path, os.R_OK | os.W_OK)
                directory = cls(path, descriptor)
                if not directory.is_initialised and any(directory.state_directory.iterdir()):
                    raise DataDirectoryError(
                        f"{path} has a state but no log, so the node's votes are lost. Restore the log, or "
                        "move the whole directory aside, run `kvctl member reseed` for the node, and start "
                        "it again"
                    )
            except BaseException:
                os.close(descriptor)
                raise
        except OSError as error:
            raise DataDirectoryError(f"the data directory {path} cannot be used: {error}") from error
        return directory

    @classmethod
    def open_to_migrate(cls, path: Path) -> DataDirectory | None:
        """Locks the directory if it needs a migration, or has an unfinished one. Raises
        DataDirectoryError."""
        try:
            if not (path / _FORMAT).exists() or not _needs_migration(*read_format(path)):
                return None
            if all((path / part).exists() for part in _PARTS):
                _check_access(path, os.R_OK | os.W_OK)
            return cls(path, _lock(path))
        except OSError as error:
            raise DataDirectoryError(f"the data directory {path} cannot be used: {error}") from error

    @classmethod
    def examine(cls, path: Path) -> DataDirectory:
        """Takes the directory to look at it, together with others who do; changes nothing, also where it is a
        copy or cannot be written. Raises DataDirectoryError."""
        try:
            descriptor = _lock_to_read(path)
            try:
                if not (path / _FORMAT).exists():
                    raise DataDirectoryError(
                        f"{path} is not a kvraft data directory: it has no {_FORMAT} file"
                    )
                _check_known_format(path)
                _check_access(path, os.R_OK)
                if (path / _NEW).is_dir():
                    raise DataDirectoryError(
                        f"a recovery of {path} was interrupted after its commit point; start the node to "
                        "complete it"
                    )
            except BaseException:
                os.close(descriptor)
                raise
        except OSError as error:
            raise DataDirectoryError(f"the data directory {path} cannot be read: {error}") from error
        return cls(path, descriptor)

    @property
    def log_directory(self) -> Path:
        return self.path / "log"

    @property
    def state_directory(self) -> Path:
        return self.path / "state"

    @property
    def agreement_file(self) -> Path:
        return self.path / "MIGRATION"

    @property
    def is_initialised(self) -> bool:
        """Whether a node lives here: its log has been created. Raises OSError."""
        # (`Path.glob` finds nothing in a directory that it may not read.)
        return any(_SEGMENT.fullmatch(name) for name in os.listdir(self.log_directory))

    @property
    def cell_id(self) -> int:
        """The value of `record_cell`, or 0. Raises DataDirectoryError."""
        file = self.path / _CELL
        try:
            return int(file.read_bytes())
        except FileNotFoundError:
            return 0
        except (OSError, ValueError) as error:
            raise DataDirectoryError(f"{file} does not hold a readable cell ID: {error}") from error

    def record_cell(self, cell_id: int) -> None:
        """Records the cell of a new node, before its log is created. Raises DataDirectoryError."""
        file = self.path / _CELL
        try:
            if cell_id:
                write_atomically(file, b"%d\n" % cell_id)
            elif file.exists():  # from an interrupted first start
                file.unlink()
                fsync_directory(self.path)
        except OSError as error:
            raise DataDirectoryError(f"the data directory {self.path} cannot be used: {error}") from error

    @property
    def is_removed(self) -> bool:
        """Whether the node was removed from its cluster. Raises OSError."""
        return (self.path / _REMOVED).exists()

    def mark_removed(self) -> None:
        """Notes that the node was removed: who could say so again may be gone one day. Raises OSError."""
        (self.path / _REMOVED).touch(mode=0o600)
        fsync_directory(self.path)

    def begin_exchange(self) -> Path:
        """Returns an empty directory in which another node, a `log` and a `state`, can be made that is to
        take the place of this one. Raises DataDirectoryError, OSError."""
        if (self.path / REPLACED).exists():
            raise DataDirectoryError(
                f"{self.path / REPLACED} holds the data replaced by an earlier recovery; move or delete it"
            )
        self.abandon_exchange()
        create_directory(self.path / _NEW_UNFINISHED)
        return self.path / _NEW_UNFINISHED

    def abandon_exchange(self) -> None:
        """Deletes what was made since `begin_exchange`."""
        shutil.rmtree(self.path / _NEW_UNFINISHED, ignore_errors=True)

    def exchange(self) -> Path:
        """Puts the new node, which is durable and whole, and whose files are closed, in the place of this
        one. A crash leaves either this or that. Returns where this one is kept. Raises OSError."""
        os.rename(self.path / _NEW_UNFINISHED, self.path / _NEW)
        fsync_directory(self.path)
        _finish_exchange(self.path)
        return self.path / REPLACED

    def replaced_copies(self) -> list[Path]:
        """Returns the earlier data that a restore or recovery has kept for the operator to delete."""
        return sorted(self.path.glob(f"{REPLACED}*"))

    def remove_scratch(self) -> None:
        """Deletes the files of interrupted restore tests, which would keep erased users. Raises
        DataDirectoryError."""
        for name in (BACKUP_SCRATCH, ARCHIVE_SCRATCH):
            try:
                remove_tree(self.path / name)
            except OSError as error:
                raise DataDirectoryError(f"cannot delete {self.path / name}: {error}") from error

    def space(self) -> DiskSpace:
        """Returns how much room its file system has. Raises OSError."""
        statistics = os.statvfs(self.path)
        return DiskSpace(
            total_bytes=statistics.f_blocks * statistics.f_frsize,
            free_bytes=statistics.f_bavail * statistics.f_frsize,
        )

    def close(self) -> None:
        """Lets another process have the directory."""
        os.close(self._lock_descriptor)


def is_in_use(path: Path) -> bool:
    """Returns whether a node is running in the directory."""
    try:
        os.close(_lock_to_read(path))
    except DataDirectoryError:
        return True
    except OSError:
        return False
    return False


def _lock(path: Path) -> int:
    """Returns the descriptor that holds the lock; the kernel lets go of it even if the process is killed."""
    descriptor = os.open(path / _LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    _take_lock(
        path, descriptor, fcntl.LOCK_EX, "stop that process, or use a separate directory for this node"
    )
    with contextlib.suppress(OSError):  # on a full disk as well: whose it is the lock alone decides
        os.pwrite(descriptor, f"{os.getpid()}\n".ljust(_OWNER_BYTES).encode(), 0)
    return descriptor


def _lock_to_read(path: Path) -> int:
    """Returns the descriptor that keeps nodes away, not other readers. A copy may lack the file of the lock;
    nobody else has it then."""
    try:
        descriptor = os.open(path / _LOCK, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    _take_lock(path, descriptor, fcntl.LOCK_SH, "query the running node (`kvctl status`), or stop it first")
    return descriptor


def _take_lock(path: Path, descriptor: int, kind: int, advice: str) -> None:
    try:
        fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        owner = os.pread(descriptor, _OWNER_BYTES, 0).decode(errors="replace").strip()
        os.close(descriptor)
        raise DataDirectoryError(
            f"the data directory {path} is in use by process {owner or 'unknown'}; {advice}"
        ) from None


def _finish_exchange(path: Path) -> None:
    """Does what is left to be done of an exchange, as often as a crash requires."""
    new, replaced = path / _NEW, path / REPLACED
    if new.is_dir():
        create_directory(replaced)
        _check_format(replaced)
        for part in _PARTS:
            if (new / part).exists():
                if (path / part).exists():
                    _move(path / part, replaced / part)
                _move(new / part, path / part)
        (path / _REMOVED).unlink(missing_ok=True)
        new.rmdir()
        fsync_directory(path)
    shutil.rmtree(path / _NEW_UNFINISHED, ignore_errors=True)


def _move(source: Path, target: Path) -> None:
    os.rename(source, target)
    fsync_directory(target.parent)
    fsync_directory(source.parent)


def _check_access(path: Path, mode: int) -> None:
    """Raises DataDirectoryError if this user lacks access to the node's files, as when another user has
    restored them. That is not a disk failure."""
    for part in _PARTS:
        for parent, directories, names in os.walk(path / part, onerror=_raise):
            for name in (*directories, *names):
                found = os.path.join(parent, name)
                needed = mode | os.X_OK if name in directories else mode
                if not os.access(found, needed, effective_ids=True):
                    raise DataDirectoryError(
                        f"{found} is not readable and writable by this user: make the user that runs the "
                        f"node the owner of {path} (chown -R)"
                    )


def _raise(error: OSError) -> None:
    raise error


def _check_format(path: Path) -> None:
    if (path / _FORMAT).exists():
        _check_known_format(path)
    else:
        _claim_empty(path)


def has_format(path: Path) -> bool:
    """Returns whether a node has ever used this directory."""
    return os.path.exists(path / _FORMAT)


def read_format(path: Path) -> tuple[int, str]:
    """Returns a directory's format and the phase of its unfinished migration, if any. Raises
    DataDirectoryError, OSError."""
    text = (path / _FORMAT).read_text(errors="replace").strip()
    match = re.fullmatch(r"([0-9]{1,9})(?: (migrating|deleting|moving))?", text)
    if match is None:
        raise DataDirectoryError(f"{path / _FORMAT} contains {text[:40]!r}, which is not a format number")
    return int(match[1]), match[2] or ""


def write_format(path: Path, data_format: int, phase: str = "") -> None:
    """Sets the values that `read_format` returns. Raises OSError."""
    write_atomically(path / _FORMAT, f"{data_format} {phase}".strip().encode() + b"\n")


def write_atomically(file: Path, data: bytes) -> None:
    """Replaces a private file durably. Raises OSError."""
    temporary = file.with_name(f"{file.name}.tmp")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        while data:
            data = data[os.write(descriptor, data) :]
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
    os.rename(temporary, file)
    fsync_directory(file.parent)


def _needs_migration(data_format: int, phase: str) -> bool:
    return data_format in MIGRATED_FORMATS or (data_format == FORMAT_VERSION and bool(phase))


def _check_known_format(path: Path) -> None:
    data_format, phase = read_format(path)
    if _needs_migration(data_format, phase):
        advice = f"Run `kvraft serve` on it to {'finish' if phase else 'start'} the migration"
    elif data_format < FORMAT_VERSION:
        advice = (
            "That format was never released and has no migration: use the development build that wrote it"
        )
    elif data_format > FORMAT_VERSION:
        advice = "Start the version of kvraft that wrote it, or a newer one"
    else:
        return
    raise DataDirectoryError(
        f"the data directory {path} has format {data_format}{phase and ' (partly migrated)'}, but this "
        f"version uses format {FORMAT_VERSION}. Nothing was changed. {advice}"
    )


def _claim_empty(path: Path) -> None:
    foreign = sorted({entry.name for entry in path.iterdir()} - _FOREIGN_ALLOWED)
    if foreign:
        raise DataDirectoryError(
            f"{path} holds {', '.join(foreign[:5])} but no {_FORMAT}, so it is not a kvraft data directory: "
            "use an empty directory"
        )
    write_format(path, FORMAT_VERSION)
