"""A node's data directory: its lock, format version and atomic replacement.

    LOCK        locked with flock while a process uses the directory; contains its PID
    FORMAT      the data format version, so that an older release rejects a newer directory
    CELL        the cell that the node was created in, unless that is 0
    MIGRATION   the log position that the nodes agreed to migrate from (`kvraft.migrations`)
    REMOVED     exists if the node was removed from its cluster, and must not start again
    SCANNED, CRASHES  decide when the state is scanned for damage (`kvraft.server.scans`)
    BACKUP_LOCATION, ARCHIVE_LOCATION  identify the storage for backups (`kvraft.backup_writer.location`)
    log/        the Raft log (`kvraft.storage.log`)
    state/      one directory per generation of the state (`kvraft.storage.state`)
    rehearsal/, archive-rehearsal/  the files of a running restore test; deleted at startup
    new.tmp/    a replacement log and state that a restore is writing; deleted at startup
    new/        a complete replacement; startup finishes moving it into place
    replaced/   the previous log and state, as a data directory for the operator to delete

The first start creates FORMAT, the first log segment and the first state, in that order and each by an atomic
rename. So no crash can leave a state without a log. A directory in that condition has lost its log, and is
rejected: the node could otherwise vote twice in one term.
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
ADMIN_SOCKET = "admin.sock"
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
"""The size of LOCK. It is fixed, so that a new PID overwrites the old one without allocating space."""
_FOREIGN_ALLOWED = {_LOCK, _FORMAT_TEMPORARY, ADMIN_SOCKET, "lost+found"}
"""The names that an empty file system or an interrupted first start may contain."""


class DataDirectory:
    """A data directory that is locked until `close`: exclusively, or shared after `examine`."""

    __slots__ = ("_lock_descriptor", "path")

    def __init__(self, path: Path, lock_descriptor: int) -> None:
        """See `open`."""
        self.path = path
        self._lock_descriptor = lock_descriptor

    @classmethod
    def open(cls, path: Path) -> DataDirectory:
        """Creates the directory if necessary, locks it, and finishes an interrupted `exchange`.

        Raises DataDirectoryError if it is locked, has another format, is not a kvraft data directory, has
        lost its log, or is inaccessible.
        """
        try:
            create_directory(path)
            descriptor = _lock(path)
            try:
                # Before any data is changed, because another format may use these names differently.
                _check_format(path)
                _finish_exchange(path)
                create_directory(path / "log")
                create_directory(path / "state")
                # An earlier process may have been killed between a change here and its fsync.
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
        """Opens the directory read-only, under a shared lock that keeps a node from starting. It also works
        on a read-only copy. Raises DataDirectoryError."""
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
    def created_s(self) -> float:
        """When the directory was created or migrated, in Unix time. Raises OSError."""
        return (self.path / _FORMAT).stat().st_mtime

    @property
    def is_initialised(self) -> bool:
        """Whether the log has been created, which commits a node's first start. Raises OSError."""
        # Not `Path.glob`, which treats an unreadable directory as empty.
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
        """Records the cell of a new node. It must precede the log's creation, or a crash could leave an
        initialized node that appears to belong to cell 0. Raises DataDirectoryError."""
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
        """Records the node's removal durably. At a later start, no former peer may be left to report it.
        Raises OSError."""
        (self.path / _REMOVED).touch(mode=0o600)
        fsync_directory(self.path)

    def begin_exchange(self) -> Path:
        """Returns an empty staging directory, in which a restore builds the `log` and `state` that `exchange`
        installs. Raises DataDirectoryError, OSError."""
        if (self.path / REPLACED).exists():
            raise DataDirectoryError(
                f"{self.path / REPLACED} holds the data replaced by an earlier recovery; move or delete it"
            )
        self.abandon_exchange()
        create_directory(self.path / _NEW_UNFINISHED)
        return self.path / _NEW_UNFINISHED

    def abandon_exchange(self) -> None:
        """Deletes the staging directory of `begin_exchange`."""
        shutil.rmtree(self.path / _NEW_UNFINISHED, ignore_errors=True)

    def exchange(self) -> Path:
        """Replaces the log and state with the staged ones, which must be durable and closed. Returns the
        directory that keeps the old data. Raises OSError.

        Two directories cannot be swapped atomically, so one rename commits the exchange. After a crash,
        `open` discards an uncommitted exchange and finishes a committed one.
        """
        os.rename(self.path / _NEW_UNFINISHED, self.path / _NEW)
        # Before anything moves. Otherwise a power loss could undo the commit after the old log has left, and
        # the next start would delete its replacement.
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
        """Returns the size and free space of the file system. Raises OSError."""
        statistics = os.statvfs(self.path)
        return DiskSpace(
            total_bytes=statistics.f_blocks * statistics.f_frsize,
            free_bytes=statistics.f_bavail * statistics.f_frsize,
        )

    def close(self) -> None:
        """Releases the lock."""
        os.close(self._lock_descriptor)


def is_in_use(path: Path) -> bool:
    """Returns whether a node is running in the directory. Raises OSError if that cannot be checked."""
    try:
        os.close(_lock_to_read(path))
    except DataDirectoryError:
        return True
    except (FileNotFoundError, NotADirectoryError):
        return False
    return False


def _lock(path: Path) -> int:
    """Takes the exclusive lock, and returns its descriptor. The kernel releases it when the process exits, so
    a crash leaves no stale lock."""
    descriptor = os.open(path / _LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    _take_lock(
        path, descriptor, fcntl.LOCK_EX, "stop that process, or use a separate directory for this node"
    )
    # The PID serves only error messages, so a full disk must not prevent the start.
    with contextlib.suppress(OSError):
        os.pwrite(descriptor, f"{os.getpid()}\n".ljust(_OWNER_BYTES).encode(), 0)
    return descriptor


def _lock_to_read(path: Path) -> int:
    """Takes the shared lock, and returns a descriptor to close. A directory without a lock file is not in
    use, and is left unlocked."""
    try:
        descriptor = os.open(path / _LOCK, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    _take_lock(path, descriptor, fcntl.LOCK_SH, "query the running node (`kvctl status`), or stop it first")
    return descriptor


def _take_lock(path: Path, descriptor: int, kind: int, advice: str) -> None:
    """Locks without waiting. Otherwise closes the descriptor, and raises DataDirectoryError with the owner's
    PID."""
    try:
        fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        owner = os.pread(descriptor, _OWNER_BYTES, 0).decode(errors="replace").strip()
        os.close(descriptor)
        raise DataDirectoryError(
            f"the data directory {path} is in use by process {owner or 'unknown'}; {advice}"
        ) from None


def _finish_exchange(path: Path) -> None:
    """Completes a committed exchange, and discards an uncommitted one. It can be repeated after a crash at
    any step, because a part is pending exactly as long as it is in `new`."""
    new, replaced = path / _NEW, path / REPLACED
    if new.is_dir():
        create_directory(replaced)
        # Writes FORMAT, which makes the old data a data directory that can be inspected.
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
    """Renames durably. The target is synced first, so that a power loss cannot leave neither name."""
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
    """Makes `os.walk` fail at an unreadable directory, which it would skip by default."""
    raise error


def _check_format(path: Path) -> None:
    """Checks the format of an existing data directory, or formats an empty one."""
    if (path / _FORMAT).exists():
        _check_known_format(path)
    else:
        _format_empty(path)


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
    """Replaces a private file durably. A crash leaves the old or the new contents. Raises OSError."""
    temporary = file.with_name(f"{file.name}.tmp")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        while data:
            data = data[os.write(descriptor, data) :]
        # Before the rename, or a power loss could leave an empty file under the final name.
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
    os.rename(temporary, file)
    fsync_directory(file.parent)


def _needs_migration(data_format: int, phase: str) -> bool:
    return data_format in MIGRATED_FORMATS or (data_format == FORMAT_VERSION and bool(phase))


def _check_known_format(path: Path) -> None:
    """Raises DataDirectoryError, with the remedy, unless this version can use the format as it is."""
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


def _format_empty(path: Path) -> None:
    """Writes FORMAT. It rejects a directory with other files, which is probably a mistyped path."""
    foreign = sorted({entry.name for entry in path.iterdir()} - _FOREIGN_ALLOWED)
    if foreign:
        raise DataDirectoryError(
            f"{path} holds {', '.join(foreign[:5])} but no {_FORMAT}, so it is not a kvraft data directory: "
            "use an empty directory"
        )
    write_format(path, FORMAT_VERSION)
