"""Tells the directory for backups from the empty mount point that remains when its volume is not mounted.

    <location>/.chat.location    the marker: a random ID, written by the first node that uses the directory
    <data directory>/*_LOCATION  the record: the path, marker and mount point that this node last accepted

Nodes may share the directory or have one each, so each keeps its own record. An operator adopts a directory
that the nodes refuse by leaving an empty marker in it.

Plain code that blocks, for threads.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import secrets
import shlex
from collections import Counter
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path

import structlog

from kvraft.backup.archive.store import SUFFIX
from kvraft.process import mounts, shared_files
from kvraft.process.directories import fsync_directory
from kvraft.storage.data_directory import write_atomically

logger = structlog.get_logger(__name__)

BACKUP_RECORD_FILE, ARCHIVE_RECORD_FILE = "BACKUP_LOCATION", "ARCHIVE_LOCATION"
_ADOPTED = "adopted-"
"""Begins the marker of a directory that an operator has chosen."""
_FORMER_MAX = 20


class LocationError(OSError):
    """The directory must not or cannot be used."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """The directory that a node has last accepted."""

    path: str
    volume: str
    marker: str
    mount_point: str
    real_path: str
    inode: int
    """0.9.0 needs these two after a rollback."""
    former_markers: list[str]
    """Of the directories that this one has replaced at the same path. It may only be covering them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Found:
    """What is at the path now."""

    marker: str | None
    """None if there is none, and empty if an operator has just adopted the directory."""
    real_path: Path
    mount_point: Path
    inode: int
    missing_mount: Path | None
    has_files: bool
    """Whether it has backups or an archive of this cluster. Releases before 0.9.0 wrote no marker."""
    modified_s: float

    @property
    def is_adopted(self) -> bool:
        """Whether an operator has chosen the directory."""
        return (self.marker or "").startswith(_ADOPTED)


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """What the rest of the cell knows about the directory."""

    peers: Mapping[int, tuple[str, Path]] = field(default_factory=dict)
    """The marker and mount point that other members have accepted at the same path."""
    unlocated_backup_s: float = 0
    """When the last backup was made, if no other member can have it."""


class Location:
    """One directory, as one node sees it. All methods raise OSError."""

    def __init__(
        self, path: Path, *, cluster_name: str, cell_id: int, volume: str, record_file: Path
    ) -> None:
        self.path, self._cell_id, self._volume, self._record_file = path, cell_id, volume, record_file
        self._marker_file = path / f".{cluster_name}.location"
        self._archive = path / f"{cluster_name}{SUFFIX}"
        self._own_name = re.compile(
            rf"{re.escape(cluster_name)}(\.archive|-[0-9]{{8}}T.*|(\.cell[0-9]+)?-erasures\.jsonl)"
        )
        self._stored = stored = _read_record(record_file)
        self.record = stored if stored and (stored.path, stored.volume) == (str(path), volume) else None
        """None before the first use, and after the configuration has named another location."""

    def look(self) -> Found:
        """Reads the directory, and changes nothing."""
        before = mounts.mounts_above(self.path)
        missing_mount = mounts.missing_mount(self.path)
        try:
            names = os.listdir(self.path)  # this also triggers an automount
        except FileNotFoundError:
            cause = f"{missing_mount} is not mounted" if missing_mount else "mount or create it"
            raise LocationError(f"{self.path} does not exist: {cause}") from None
        except PermissionError:
            _check_access(self.path)  # for a better message
            raise
        os.statvfs(self.path)  # a file server must answer this, whereas other calls may be cached
        status = self.path.stat()
        found = Found(
            marker=self._read_marker(),
            real_path=self.path.resolve(),
            mount_point=mounts.mount_point(self.path),
            inode=status.st_ino,
            missing_mount=missing_mount,
            has_files=any(map(self._own_name.fullmatch, names)),
            modified_s=status.st_mtime,
        )
        return found if mounts.mounts_above(self.path) == before else self.look()

    def needs_evidence(self, found: Found) -> bool:
        """Returns whether nothing on this machine tells a first use from a missing mount."""
        return self.record is None and found.marker is None and not found.has_files

    def check(self, found: Found, evidence: Evidence) -> None:
        """Raises LocationError unless the node may use the directory."""
        if found.marker != "" and (cause := self._missing_mount(found) or self._substitute(found, evidence)):
            raise LocationError(self._unexpected(cause))
        _check_access(self.path)

    def _unexpected(self, cause: str) -> str:
        return (
            f"{self.path} is not the expected storage: {cause}. Mount that storage. To use this "
            f"directory instead, run `truncate -s 0 {shlex.quote(str(self._marker_file))}`"
        )

    def _missing_mount(self, found: Found) -> str:
        """Returns which declared or recorded volume is not mounted, or an empty string."""
        if found.missing_mount is not None and not found.is_adopted:
            return f"{found.missing_mount} is not mounted"
        if (record := self.record) is None:
            return ""
        if found.is_adopted and found.marker not in (record.marker, *record.former_markers):
            return ""
        recorded = Path(record.mount_point)
        # A symbolic link may have been changed to lead elsewhere.
        leads_there = any(each.is_relative_to(recorded) for each in (self.path, found.real_path))
        return f"{recorded} is not mounted" if leads_there and _is_below(recorded, found.mount_point) else ""

    def _substitute(self, found: Found, evidence: Evidence) -> str:
        """Returns why this is another directory than the expected one, or an empty string."""
        if (shared := _volume_of_peers(found, evidence)) is not None:
            return f"other nodes share a volume at {shared}, which is not mounted here"
        if (record := self.record) is None:
            is_upgraded = self._stored is None and self.needs_evidence(found)
            if is_upgraded and found.modified_s < evidence.unlocated_backup_s:
                return "it has none of the cluster's backups, and neither has another node"
            return ""
        if _covers(found, record):
            return ""
        if found.marker is None:
            return f"it lacks the marker {self._marker_file.name}"
        return "another directory has replaced it" if found.marker in record.former_markers else ""

    def accept(self, found: Found) -> None:
        """Marks and records a directory that has passed `check`, and repairs its permissions."""
        marker = found.marker or self._write_marker(is_adopted=found.marker == "")
        former = [*self.record.former_markers, self.record.marker] if self.record else []
        record = Record(
            path=str(self.path),
            volume=self._volume,
            marker=marker,
            mount_point=str(found.mount_point),
            real_path=str(found.real_path),
            inode=found.inode,
            former_markers=[each for each in former if each != marker][-_FORMER_MAX:],
        )
        if record != self.record:
            logger.info("using a location for backups", path=record.path, mount_point=record.mount_point)
            self.record = record
        if record != self._stored:
            with contextlib.suppress(OSError):  # a full disk has its own alarm, and the next check retries
                write_atomically(self._record_file, json.dumps(asdict(record)).encode())
                self._stored = record
        self._share()

    def check_archive(self) -> None:
        """Checks that this node could continue the archive after a failover."""
        cell = self._archive / f"cell{self._cell_id}"
        with contextlib.suppress(FileNotFoundError):
            for folder in (self._archive, cell):
                _check_access(folder)
            for folder in filter(Path.is_dir, cell.iterdir()):
                _check_access(folder)

    def _share(self) -> None:
        """Opens this node's private files to the group of a shared directory. Under systemd, releases before
        0.9.0 could not share them."""
        if not shared_files.is_shared(self.path):
            return
        own = [each for each in self.path.iterdir() if self._own_name.fullmatch(each.name)]
        for path in (*own, *self._archive.glob("*/"), *self._archive.glob("*/*/")):
            with contextlib.suppress(FileNotFoundError, PermissionError):  # the other nodes report it
                shared_files.share_tree(path)

    def _read_marker(self) -> str | None:
        try:
            return self._marker_file.read_bytes().decode(errors="replace").strip()
        except FileNotFoundError:
            return None

    def _write_marker(self, *, is_adopted: bool) -> str:
        """Returns the marker, which is another node's if that was first."""
        marker = _ADOPTED * is_adopted + secrets.token_hex(16)
        unfinished = self._marker_file.with_name(f"{self._marker_file.name}.{marker}")
        try:
            with unfinished.open("x") as file:
                with contextlib.suppress(PermissionError):  # some network file systems fix the modes
                    unfinished.chmod(0o644)  # for nodes that run as other users
                file.write(f"{marker}\n")
                file.flush()
                os.fsync(file.fileno())
            with contextlib.suppress(OSError):  # unlike a rename, it keeps another node's marker
                os.link(unfinished, self._marker_file)
            if not self._read_marker():  # it is the operator's, or the file system has no hard links
                unfinished.rename(self._marker_file)
        finally:
            unfinished.unlink(missing_ok=True)
        fsync_directory(self.path)
        return self._read_marker() or marker


def _volume_of_peers(found: Found, evidence: Evidence) -> Path | None:
    """Returns where two peers have mounted a directory that this node lacks. Their file server has their
    marker without a mount."""
    for (marker, mount_point), nodes in Counter(evidence.peers.values()).items():
        is_another = marker != found.marker and not found.is_adopted
        if nodes > 1 and is_another and _is_below(mount_point, found.mount_point):
            return mount_point
    return None


def _covers(found: Found, record: Record) -> bool:
    """Returns whether a volume was mounted over the recorded directory."""
    return _is_below(found.mount_point, Path(record.mount_point))


def _is_below(path: Path, other: Path) -> bool:
    return other in path.parents


def _check_access(directory: Path) -> None:
    status = directory.stat()
    if os.access(directory, os.R_OK | os.W_OK | os.X_OK):
        return
    if os.statvfs(directory).f_flag & os.ST_RDONLY:
        raise LocationError(f"{directory} is on a read-only file system")
    raise LocationError(
        f"user {os.geteuid()} cannot write to {directory}, which has owner {status.st_uid}, group "
        f"{status.st_gid} and mode {status.st_mode & 0o7777:o}; see docs/operating/backups.md#permissions"
    )


def _read_record(file: Path) -> Record | None:
    try:
        return Record(**json.loads(file.read_bytes()))
    except FileNotFoundError:
        return None
    except (OSError, ValueError, TypeError) as error:
        logger.warning("ignoring an unreadable record of a location", file=str(file), error=str(error))
        return None
