"""The list of who was erased, which lies beside the backups that still have them.

    {"revision": 21, "action": "erase-user", "user_id_sha256": "5a1e...", "time": "2026-12-20T03:15:00+00:00"}

A line is what `kvctl audit export` tells of an erasure. Whether that was after a backup is said by the time,
the cluster's, and not by the revision: revisions begin anew where a cluster is made anew under its old name,
and who was erased in the old one may live in the new one.

Plain code that blocks, for threads.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path

from kvraft.api import text_files
from kvraft.backup.errors import BackupError
from kvraft.backup.parts import Backup
from kvraft.storage.data_directory import fsync_directory
from kvraft.v1 import admin_pb2

_ACTION = "erase-user"


class ErasureList:
    """The file of one cluster, which all its nodes may share. All methods raise OSError."""

    def __init__(self, path: Path, node_id: int) -> None:
        self.path = path
        self._part = path.with_name(f"{path.name}.{node_id}.part")

    def version(self) -> tuple[int, ...] | None:
        """Returns what is another one when the file has changed; None: there is none."""
        try:
            status = self.path.stat()
        except FileNotFoundError:
            return None
        return status.st_ino, status.st_size, status.st_mtime_ns

    def _lines(self) -> list[bytes]:
        with self.path.open("rb") as file:
            lines = [line.strip() for line in text_files.stream_lines(file, str(self.path))]
        return [line.encode(errors="replace") for line in lines if line]

    def note(self, entries: Iterable[admin_pb2.AuditEntry], *, creates: bool = False) -> int:
        """Adds those erasures that are not in the list, and leaves out lines that are not whole, of which it
        returns the number. The list is written anew beside the old one, so a full disk leaves the old one;
        should two nodes do it at a time, who comes first does it again. `creates`: also write an empty
        list."""
        before = self._lines() if self.path.exists() else []
        whole = [line for line in before if _is_whole(line)]
        lines = list(dict.fromkeys([*whole, *map(_line, entries)]))
        if lines == before and (not creates or self.path.exists()):
            return 0
        with open(self._part, "wb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.writelines(line + b"\n" for line in lines)
            file.flush()
            os.fsync(file.fileno())
        self._part.rename(self.path)
        fsync_directory(self.path.parent)
        return len(before) - len(whole)


def erased_after(file: Path, backup: Backup) -> set[bytes]:
    """Returns the SHA-256 of users that were erased after a backup, by a list of this kind or a whole `kvctl
    audit export`. Raises BackupError, OSError."""
    now = datetime.now(UTC)
    found = set()
    try:
        lines = list(text_files.read_lines(file))
    except text_files.TextFileError as error:
        raise BackupError(str(error)) from None
    for number, line in lines:
        try:
            time, revision, user = _read(line.encode())
        except (ValueError, KeyError, TypeError):
            raise BackupError(
                f"line {number} of {file} is truncated or was not written by `kvctl audit export`. Remove "
                "it; if it recorded an erasure, erase that user again once the cluster is running"
            ) from None
        if user is None or (time, revision) <= (backup.clock, backup.revision):
            continue
        if backup.clock <= now < time:
            raise BackupError(
                f"line {number} of {file} has the future timestamp {time.isoformat()}: the cluster's clock "
                "was wrong. Correct the time, or remove the line if that user may be restored"
            )
        found.add(user)
    return found


def lists_in(paths: Iterable[Path], cluster_name: str) -> list[Path]:
    """Replaces each directory with the cluster's erasure lists in it. Raises BackupError, OSError."""
    name, found = re.compile(rf"{re.escape(cluster_name)}(\.cell[0-9]+)?-erasures\.jsonl"), []
    for path in paths:
        files = (
            sorted(each for each in path.iterdir() if name.fullmatch(each.name)) if path.is_dir() else [path]
        )
        if not files:
            raise BackupError(f"{path} holds no erasure list of cluster {cluster_name}")
        found += files
    return found


def cells_covered(file: Path) -> set[int]:
    """Returns the cells whose erasures are in a file that `erased_after` has accepted. Raises OSError."""
    if named := re.search(r"\.cell([0-9]+)-erasures\.jsonl$", file.name):
        return {int(named[1])}
    cell_ids = (json.loads(line).get("cell_id") for _, line in text_files.read_lines(file))
    return {each for each in cell_ids if isinstance(each, int)}


def _line(entry: admin_pb2.AuditEntry) -> bytes:
    told = {
        "revision": entry.revision,
        "action": _ACTION,
        "user_id_sha256": entry.user_id_sha256.hex(),
        "time": entry.time.ToDatetime(UTC).isoformat(),
    }
    return json.dumps(told).encode()


def _read(line: bytes) -> tuple[datetime, int, bytes | None]:
    """Returns when something was done, at which revision, and the digest of who was erased by it; None:
    nobody. Raises ValueError, KeyError, TypeError."""
    entry = json.loads(line)
    user = bytes.fromhex(entry["user_id_sha256"]) if entry["action"] == _ACTION else None
    return datetime.fromisoformat(entry["time"]).astimezone(UTC), int(entry["revision"]), user


def _is_whole(line: bytes) -> bool:
    try:
        _read(line)
    except (ValueError, KeyError, TypeError):
        return False
    return True
