"""The list of who was erased, which lies beside the backups that still have them.

    {"revision": 21, "action": "erase-user", "user_id_sha256": "5a1e...", "time": "2026-12-20T03:15:00Z", ...}

The format is that of `audit_files`. The replicated time decides whether an erasure follows a backup, because
revisions start again in a cluster that is recreated under its old name, where the ID may have a new user.

A list that is started after the audit log has dropped an erasure lacks it, and `backup_command` may upload
that list over a complete one. So each node can also hand on a copy that only grows, under a name of its own.
A copy may be a removed node's, and lack later erasures, so it adds to a list but never replaces one.

Plain code that blocks, for threads.
"""

from __future__ import annotations

import json
import re
import secrets
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from pathlib import Path

from kvraft.api.audit_chains import MAIN
from kvraft.backup import audit_files
from kvraft.backup.audit_files import ERASURE
from kvraft.backup.errors import BackupError
from kvraft.backup.parts import Backup
from kvraft.process.shared_files import write_durably
from kvraft.v1 import admin_pb2

_CELL_LIST = re.compile(r"\.cell([0-9]+)-erasures\.jsonl$")
_LIST = re.compile(r"(.+?)((?:\.cell[0-9]+)?-erasures\.jsonl)")
_COPY = r"\.copy-[0-9]+-[0-9a-f]{12}"
"""What a copy's name has after the cluster's name: its node, and a random part."""
_LEVEL_OF_EMPTY_LISTS = 2
"""Release 0.3.0 wrote an empty file for a cell without erasures."""


class ErasureList:
    """The file of one cluster, which all its nodes may share. All methods raise OSError."""

    def __init__(self, path: Path, node_id: int) -> None:
        self.path, self._node_id = path, node_id
        self._part = path.with_name(f"{path.name}.{node_id}.part")

    def version(self) -> tuple[int, ...] | None:
        """Returns a value that changes with the file, or None if there is no file."""
        try:
            status = self.path.stat()
        except FileNotFoundError:
            return None
        return status.st_ino, status.st_size, status.st_mtime_ns

    def own_copy(self) -> ErasureList:
        """Returns this node's copy. If the directory has none, it gets a name that no earlier copy had."""
        named = _LIST.fullmatch(self.path.name)
        assert named is not None
        prefix = f"{named[1]}.copy-{self._node_id}-"
        new = self.path.with_name(f"{prefix}{secrets.token_hex(6)}{named[2]}")
        own = (each for each in _copies_of(self.path) if each.name.startswith(prefix))
        return ErasureList(next(own, new), self._node_id)

    def note(
        self,
        entries: Iterable[admin_pb2.AuditEntry],
        deployment_id: int = 0,
        *,
        creates: bool = False,
        source: Path | None = None,
    ) -> int:
        """Adds the erasures that are not in the list. Leaves out damaged lines, and returns their number. The
        new list replaces the old one atomically; if two nodes write at once, the first one repeats its
        addition later. `creates`: also write a list without erasures.
        `source`: also add those of that list."""
        before = self.path.read_bytes() if self.path.exists() else None
        intact, damaged = ([], 0) if before is None else audit_files.intact(self.path)
        if source is not None and source.exists():
            intact += audit_files.intact(source)[0]
        # An entry that a restore has inherited stays with the deployment that listed it first.
        listed = {
            (each.revision, each.user_id_sha256, each.time): each.deployment_id
            for _, each in intact
            if each.action == ERASURE
        }
        for entry in entries:
            listed.setdefault(
                (entry.revision, entry.user_id_sha256, entry.time.ToDatetime(UTC)), deployment_id
            )
        objects = [
            {"revision": revision, "action": ERASURE, "user_id_sha256": user.hex(), "time": time.isoformat()}
            | ({"deployment_id": f"{deployment:016x}"} if deployment else {})
            for (revision, user, time), deployment in listed.items()
        ]
        text = "".join(f"{json.dumps(each)}\n" for each in audit_files.numbered(objects)).encode()
        if text == before or (before is None and not objects and not creates):
            return 0
        self.write(text)
        return damaged

    def write(self, text: bytes) -> None:
        """Replaces the file atomically."""
        self._part.unlink(missing_ok=True)
        write_durably(self.path, [text], unfinished=self._part)


def is_copy(file: Path) -> bool:
    """Returns whether a file is one node's copy of a list."""
    named = _LIST.fullmatch(file.name)
    return named is not None and re.search(f"{_COPY}$", named[1]) is not None


def _copies_of(file: Path) -> list[Path]:
    """Returns the copies beside a list."""
    if (named := _LIST.fullmatch(file.name)) is None:
        return []
    name = re.compile(re.escape(named[1]) + _COPY + re.escape(named[2]))
    return sorted(each for each in file.parent.glob("*.jsonl") if name.fullmatch(each.name))


def erased_after(file: Path, backup: Backup, *, accept_resurrection: bool = False) -> list[audit_files.Line]:
    """Returns the erasures after a backup, from a list or an audit export.
    With `accept_resurrection`, it skips what is damaged or in the future. Raises BackupError, OSError."""
    if (
        backup.feature_level <= _LEVEL_OF_EMPTY_LISTS
        and _CELL_LIST.search(file.name)
        and not file.stat().st_size
    ):
        return []
    now, found = datetime.now(UTC), []
    try:
        lines = audit_files.intact(file)[0] if accept_resurrection else audit_files.read(file)
    except BackupError as error:
        raise BackupError(
            f"{error}. Pass an intact file, or add --accept-resurrection to use only its intact lines, and "
            "erase the other users again once the cluster is running"
        ) from None
    for number, line in lines:
        if line.action != ERASURE or not _follows(line, backup):
            continue
        if not backup.clock <= now < line.time:
            found.append(line)
        elif not accept_resurrection:
            raise BackupError(
                f"line {number} of {file} has the future timestamp {line.time.isoformat()}: a clock was "
                "wrong. Correct this machine's, or add --accept-resurrection if that user may be restored"
            )
    return found


def _follows(line: audit_files.Line, backup: Backup) -> bool:
    return (line.time, line.revision) > (backup.clock, backup.revision)


def check_continuous(files: Sequence[Path], backup: Backup, hashes_in: Callable[[int], set[bytes]]) -> None:
    """Checks files that `erased_after` has accepted: each entry of the main chain that follows the backup
    must have its predecessor in one of them or in the backup. `hashes_in` returns the hashes of a cell's
    audit entries in the backup. Raises BackupError, OSError."""
    lines = [
        (file, number, line)
        for file in files
        for number, line in audit_files.intact(file)[0]
        if line.chain == MAIN
    ]
    known = {b"", *(line.sha256 for _, _, line in lines)}
    exports = {file for file, _, line in lines if line.sha256 or line.previous_sha256}
    # A list has no gaps.
    listed = {_cell_of_list(file, backup) for file in files if file not in exports and not is_copy(file)}
    for file, number, line in lines:
        cell_id = line.cell_id or 0
        if line.previous_sha256 in known or cell_id in listed or not _follows(line, backup):
            continue
        known |= hashes_in(cell_id)
        if line.previous_sha256 not in known:
            raise BackupError(
                f"audit entries are missing between the backup and line {number} of {file}, so erased users "
                "could return. Also pass the earlier exports, or add --accept-resurrection"
            )


def _cell_of_list(file: Path, backup: Backup) -> int | None:
    if named := _CELL_LIST.search(file.name):
        return int(named[1])
    return 0 if backup.cell is None and file.name.endswith("-erasures.jsonl") else None


def lists_in(paths: Iterable[Path], cluster_name: str, *, is_required: bool = True) -> list[Path]:
    """Replaces each directory with the cluster's erasure lists in it, and adds the copies beside each list.
    `is_required`: refuse a directory without a list. Raises BackupError, OSError."""
    name, found = re.compile(rf"{re.escape(cluster_name)}({_COPY})?(\.cell[0-9]+)?-erasures\.jsonl"), []
    for path in paths:
        if path.is_dir():
            files = sorted(each for each in path.iterdir() if name.fullmatch(each.name))
            if is_required and all(map(is_copy, files)):
                raise BackupError(f"{path} holds no erasure list of cluster {cluster_name}")
        else:
            files = [path, *_copies_of(path)]
        found += files
    return found


def cells_covered(file: Path) -> set[int]:
    """Returns the cells whose erasures are in a file that `erased_after` has accepted. Raises OSError."""
    if is_copy(file):
        return set()
    if named := _CELL_LIST.search(file.name):
        return {int(named[1])}
    return {line.cell_id for _, line in audit_files.intact(file)[0] if line.cell_id is not None}
