"""Tells the directory for backups from the empty mount point that remains when its volume is not mounted.

    <location>/.chat.location    the marker. An operator creates it empty, and a node then gives it an ID
    <data directory>/*_LOCATION  the record: the markers that this node has used at the path

A node writes nothing to a directory without a marker, or with one that a later marker has replaced.

Plain code that blocks, for threads.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import secrets
import shlex
from pathlib import Path

import structlog

from kvraft.backup.archive.store import SUFFIX
from kvraft.config.settings import ServerConfig
from kvraft.media import directory
from kvraft.process import shared_files
from kvraft.storage.data_directory import write_atomically

logger = structlog.get_logger(__name__)

BACKUP_RECORD_FILE, ARCHIVE_RECORD_FILE = "BACKUP_LOCATION", "ARCHIVE_LOCATION"


class LocationError(OSError):
    """The directory must not or cannot be used."""


class Location:
    """One directory, as one node sees it. All methods raise OSError."""

    def __init__(self, path: Path, config: ServerConfig, record_name: str) -> None:
        self.path = self.real_path = path
        self._config, self._record_file = config, config.data_dir / record_name
        self._marker_file = path / f".{config.cluster_name}.location"
        self._archive = path / f"{config.cluster_name}{SUFFIX}"
        self._own_name = re.compile(
            rf"{re.escape(config.cluster_name)}(\.archive|-[0-9]{{8}}T.*|(\.cell[0-9]+)?-erasures\.jsonl)"
        )
        self.markers = self._recorded_markers()
        """The IDs that this node has used at this path and `backup_volume`, oldest first."""

    def check(self) -> str:
        """Returns the ID in the marker, which is empty if it has none yet. Raises LocationError unless the
        node may write to the directory."""
        try:
            filesystem = os.statvfs(self.path)  # a file server must answer this; other calls may be cached
        except FileNotFoundError:
            raise self._unmarked("it does not exist") from None
        if filesystem.f_flag & os.ST_RDONLY:
            raise LocationError(f"{self.path} is on a read-only file system")
        _check_access(self.path)
        self.real_path = self.path.resolve()
        try:
            marker = self._marker_file.read_bytes().decode(errors="replace").strip()
        except FileNotFoundError:
            if self._may_create_marker():
                return ""
            raise self._unmarked("it has no marker") from None
        if marker in self.markers[:-1]:
            raise self._unmarked("another directory at this path was marked later")
        return marker

    def _may_create_marker(self) -> bool:
        """Returns whether the operator has chosen the directory in another way: it has files of a release
        that wrote no marker, or `backup_volume` has a new value. Each counts only at the first use."""
        if self.markers:
            return False
        # A node that joins cannot tell a new volume from one that its cluster has been using.
        is_new_member = bool(self._config.join) and not self._record_file.exists()
        is_new_volume = bool(self._config.backup_volume) and not is_new_member
        return is_new_volume or bool(self._own_files())

    def _unmarked(self, cause: str) -> LocationError:
        return LocationError(
            f"{self.path} is not marked for backups: {cause}. Mount its volume. If this is the right "
            f"directory, mark it with `truncate -s 0 {shlex.quote(str(self._marker_file))}`"
        )

    def accept(self, marker: str) -> None:
        """Records the marker that `check` has returned, and repairs the permissions in the directory."""
        if not marker:
            marker = f"adopted-{secrets.token_hex(16)}"  # 0.9.0 accepts any directory with this prefix
            directory.write(self._marker_file, f"{marker}\n".encode())
            with contextlib.suppress(PermissionError):  # some network file systems fix the modes
                self._marker_file.chmod(0o644)  # for nodes that run as other users
        if marker not in self.markers:
            logger.info("using a location for backups", path=str(self.path), marker=marker)
            place = {"path": str(self.path), "volume": self._config.backup_volume}
            record = {**place, "marker": marker, "former_markers": self.markers}
            write_atomically(self._record_file, json.dumps(record).encode())
            self.markers = [*self.markers, marker]
        if shared_files.is_shared(self.path):  # releases before 0.9.0 left private files there
            for path in (*self._own_files(), *self._archive.glob("*/"), *self._archive.glob("*/*/")):
                with contextlib.suppress(FileNotFoundError, PermissionError):  # the other nodes report it
                    shared_files.share_tree(path)

    def check_archive(self) -> None:
        """Checks that this node could continue the archive after a failover."""
        cell = self._archive / f"cell{self._config.cell}"
        with contextlib.suppress(FileNotFoundError):
            for folder in (self._archive, cell):
                _check_access(folder)
            for folder in filter(Path.is_dir, cell.iterdir()):
                _check_access(folder)

    def _own_files(self) -> list[Path]:
        return [each for each in self.path.iterdir() if self._own_name.fullmatch(each.name)]

    def _recorded_markers(self) -> list[str]:
        try:
            record = json.loads(self._record_file.read_bytes())
            if (record["path"], record["volume"]) == (str(self.path), self._config.backup_volume):
                return [*record["former_markers"], record["marker"]]
        except FileNotFoundError:
            pass
        except (OSError, ValueError, TypeError, KeyError) as error:
            logger.warning("ignoring an unreadable record", file=str(self._record_file), error=str(error))
        return []


def _check_access(folder: Path) -> None:
    status = folder.stat()
    if not os.access(folder, os.R_OK | os.W_OK | os.X_OK):
        raise LocationError(
            f"user {os.geteuid()} cannot write to {folder}, which has owner {status.st_uid}, group "
            f"{status.st_gid} and mode {status.st_mode & 0o7777:o}; see docs/operating/backups.md#permissions"
        )
