"""The directory of scheduled backups, which all nodes may share.

    chat-20261220T031500Z.kvraft        a backup that was verified after it was written
    chat-20261220T041500Z.kvraft.part   one in the making, or what a node left that was killed
    chat-20261220T051500Z.cells/        a backup of a sharded cluster (`kvraft.backup.cell_set`)
    chat-20261220T061500Z.partial/      one that lacks the cells that were unavailable
    chat-erasures.jsonl                 who was erased (`kvraft.backup.erasures`)
    .chat.location                      identifies the directory (`kvraft.backup_writer.location`)

Plain code that blocks, for threads.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import IO

from kvraft.backup import cell_set
from kvraft.backup.errors import BackupError, WrongKeyError
from kvraft.backup.parts import Backup, read_manifest, verify
from kvraft.process.directories import fsync_directory
from kvraft.process.shared_files import create, create_folder
from kvraft.v1.backup_pb2 import BackupManifest

_TIME = "%Y%m%dT%H%M%SZ"
_ABANDONED = ".abandoned.part"


class BackupDirectory:
    """The backups of one cluster. All methods raise OSError."""

    def __init__(self, directory: Path, cluster_name: str) -> None:
        self._directory = directory
        self._cluster_name = cluster_name
        self.erasures = directory / f"{cluster_name}-erasures.jsonl"

    def backups(self) -> dict[datetime, Path]:
        """Returns those that are whole, by when each was begun."""
        return dict((*self._named(".kvraft"), *self._named(".cells")))

    def partial_backups(self) -> dict[datetime, Path]:
        """Returns the partial ones, by when each was begun."""
        return dict(self._named(".partial"))

    def begin(self, time: datetime) -> tuple[Path, IO[bytes]]:
        """Returns the name that a backup will have, and its file, which only its owner can read. What was
        left unfinished is deleted: one node at a time does this."""
        path = self._next(time, ".kvraft")
        return path, create(_part(path))

    def keep(self, path: Path, file: IO[bytes], key: bytes | None) -> Backup:
        """Reads a file again that was written, and gives it its name if it is sound. Raises BackupError."""
        file.flush()
        os.fsync(file.fileno())
        file.close()
        with _part(path).open("rb") as written:
            found = verify(written, key)
        _part(path).rename(path)
        fsync_directory(self._directory)
        return found

    def discard(self, path: Path, file: IO[bytes]) -> None:
        """Deletes one that was not finished."""
        with contextlib.suppress(OSError):
            file.close()
            _part(path).unlink(missing_ok=True)

    def begin_cells(self, time: datetime, *, is_partial: bool = False) -> tuple[Path, Path]:
        """Like `begin`, for a sharded cluster. Also returns the directory for the files of the cells."""
        path = self._next(time, ".partial" if is_partial else ".cells")
        create_folder(_part(path))
        return path, _part(path)

    def keep_cells(
        self,
        path: Path,
        hold_id: int,
        cell_ids: Sequence[int],
        key: bytes | None,
        missing: Sequence[int] = (),
    ) -> dict[int, Backup]:
        """Verifies the files, adds the manifest, and gives the directory its name. Raises BackupError."""
        unfinished, found = _part(path), dict[int, Backup]()
        for cell_id in cell_ids:
            with (unfinished / cell_set.file_name(cell_id)).open("r+b") as written:
                os.fsync(written.fileno())
                found[cell_id] = verify(written, key)
        with create(unfinished / cell_set.MANIFEST) as manifest:
            manifest.write(cell_set.manifest_of(hold_id, found, missing))
            manifest.flush()
            os.fsync(manifest.fileno())
        listed = cell_set.CellSet.read(unfinished)
        for cell_id, backup in found.items():
            listed.check(cell_id, backup)
        fsync_directory(unfinished)
        unfinished.rename(path)
        fsync_directory(self._directory)
        return found

    def discard_cells(self, path: Path) -> None:
        """Like `discard`, for a sharded cluster."""
        _abandon(_part(path))

    def delete(self, path: Path) -> None:
        """Deletes a backup, unless another node has."""
        with contextlib.suppress(FileNotFoundError):
            if path.is_dir():
                shutil.rmtree(path.rename(_part(path)))  # a partly deleted one must not count as a backup
            else:
                path.unlink()

    def _next(self, time: datetime, ending: str) -> Path:
        for _, left in self._named(".kvraft.part"):
            left.unlink(missing_ok=True)
        # Another node may be writing the other kind.
        for _, left in self._named(".partial.part" if ending == ".partial" else ".cells.part"):
            _abandon(left)
        for _, left in self._named(_ABANDONED):
            shutil.rmtree(left, ignore_errors=True)
        return self._directory / f"{self._cluster_name}-{time.strftime(_TIME)}{ending}"

    def _named(self, ending: str) -> Iterator[tuple[datetime, Path]]:
        """Yields the files of this cluster alone: `chat` is not `chat-eu`."""
        name = re.compile(rf"{re.escape(self._cluster_name)}-([0-9]{{8}}T[0-9]{{6}}Z){re.escape(ending)}")
        for path in list(self._directory.iterdir()):
            match = name.fullmatch(path.name)
            if match is not None:
                with contextlib.suppress(ValueError):  # digits that are no time: it is not ours
                    yield datetime.strptime(match[1], _TIME).replace(tzinfo=UTC), path


def deployment_of(backup: Path, key: bytes | None) -> int | None:
    """Returns the deployment of a backup file or directory, or None if cell 0's file cannot be read."""
    with contextlib.suppress(BackupError, OSError):
        return _manifest(backup, key).deployment_id
    return None


def is_foreign(backup: Path, key: bytes | None, deployment_id: int) -> bool:
    """Returns whether a backup is of another deployment, or needs another key."""
    try:
        return _manifest(backup, key).deployment_id != deployment_id
    except (BackupError, OSError) as error:
        return isinstance(error, WrongKeyError)


def history_of(backup: Path, key: bytes | None, cell_id: int) -> int | None:
    """Returns the history of a cell in a backup, or None if that cell's file is missing or unreadable."""
    with contextlib.suppress(BackupError, OSError):
        manifest = _manifest(backup, key, cell_id)
        return manifest.history_id or manifest.cluster_id
    return None


def _manifest(backup: Path, key: bytes | None, cell_id: int = 0) -> BackupManifest:
    with (backup / cell_set.file_name(cell_id) if backup.is_dir() else backup).open("rb") as opened:
        return read_manifest(opened, key)


def _abandon(unfinished: Path) -> None:
    """Renames the folder before deleting it. Otherwise a writer that has hung could resume, and give the
    final name to what is left of it."""
    renamed = unfinished.with_suffix("").with_suffix(_ABANDONED)
    with contextlib.suppress(OSError):
        shutil.rmtree(unfinished.rename(renamed), ignore_errors=True)


def _part(path: Path) -> Path:
    return path.with_name(f"{path.name}.part")
