"""The backup of a sharded cluster: a directory with one backup file for each cell, and a manifest.

    manifest.json    written last, and only if the files are consistent with each other
    cell-0.kvraft
    cell-1.kvraft

The manifest is not encrypted. Each file also records its cell and the hold under which it was taken, so a
modified manifest cannot combine files of different backups.

A *partial* backup lacks the cells that were unavailable. It is taken without a hold, so each file can only
restore its cell into the running cluster. Its manifest has another format, which earlier releases refuse.
"""

from __future__ import annotations

import json
import stat
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from kvraft.api import text_files
from kvraft.backup.errors import BackupError
from kvraft.backup.parts import Backup

MANIFEST = "manifest.json"
_FORMAT = "kvraft sharded backup 1"
_PARTIAL_FORMAT = "kvraft partial backup 1"


def file_name(cell_id: int) -> str:
    """Returns the name of a cell's file."""
    return f"cell-{cell_id}.kvraft"


def manifest_of(hold_id: int, backups: Mapping[int, Backup], missing: Sequence[int] = ()) -> bytes:
    """Returns the contents of the manifest."""
    cells = [
        {"cell_id": cell_id, "revision": each.revision, "state_digest": f"{each.state_digest:016x}"}
        for cell_id, each in backups.items()
    ]
    document: dict[str, object] = {"format": _FORMAT, "hold_id": f"{hold_id:016x}", "cells": cells}
    if missing:
        document |= {"format": _PARTIAL_FORMAT, "missing_cells": list(missing)}
    return json.dumps(document, indent=2).encode() + b"\n"


@dataclass(frozen=True, slots=True)
class CellSet:
    """A backup directory, as its manifest describes it."""

    directory: Path
    hold_id: int
    digests: Mapping[int, int]
    """The state digest of each cell."""
    missing: tuple[int, ...] = ()
    """The cells that a partial backup lacks."""

    @classmethod
    def read(cls, directory: Path) -> CellSet:
        """Reads the manifest. Raises BackupError, OSError."""
        path = directory / MANIFEST
        if not _is_file(path):
            raise BackupError(f"the directory has no {MANIFEST}: it is not a complete backup")
        try:
            document = text_files.parse_json(text_files.read_text(path, text_files.DOCUMENT_BYTES_MAX))
        except text_files.TextFileError as error:
            raise BackupError(f"{MANIFEST} is damaged: {error.strerror}") from None
        except ValueError as error:
            raise BackupError(f"{MANIFEST} is damaged: {error}") from None
        try:
            digests = {int(each["cell_id"]): int(each["state_digest"], 16) for each in document["cells"]}
            missing = tuple(map(int, document["missing_cells"])) if "missing_cells" in document else ()
            if document["format"] == (_PARTIAL_FORMAT if missing else _FORMAT) and 0 in (*digests, *missing):
                return cls(directory, int(document["hold_id"], 16), digests, missing)
        except KeyError as error:
            raise BackupError(f"{MANIFEST} is damaged: it lacks the field {error}") from None
        except (ValueError, TypeError, OverflowError):
            pass
        raise BackupError(f"{MANIFEST} is damaged or has an unsupported version")

    def file(self, cell_id: int) -> Path:
        """Returns the file of a cell. Raises BackupError if there is none."""
        if cell_id in self.missing:
            raise BackupError(f"the backup is partial and lacks cell {cell_id}: use an earlier one")
        if cell_id not in self.digests:
            raise BackupError(f"the backup has no cell {cell_id}, only {_listed(tuple(self.digests))}")
        path = self.directory / file_name(cell_id)
        if not _is_file(path):
            raise BackupError(f"{path.name} is missing")
        return path

    def check(self, cell_id: int, backup: Backup) -> None:
        """Raises BackupError unless the backup is the one that the manifest lists for this cell."""
        part = backup.cell
        expected = (cell_id, self.hold_id, self.digests[cell_id], bool(self.missing))
        if part is None or (part.cell_id, part.hold_id, backup.state_digest, part.partial) != expected:
            raise BackupError(f"{file_name(cell_id)} belongs to another backup or cell")
        if cell_id == 0 and not self.missing and set(part.cell_ids) != set(self.digests):
            raise BackupError(
                f"{MANIFEST} lists the cells {_listed(tuple(self.digests))} of {_listed(part.cell_ids)}"
            )


def _is_file(path: Path) -> bool:
    """Raises OSError. Since Python 3.14, `Path.is_file` returns False for a file that is inaccessible."""
    try:
        return stat.S_ISREG(path.stat().st_mode)
    except (FileNotFoundError, NotADirectoryError):
        return False


def _listed(cell_ids: Sequence[int]) -> str:
    return ", ".join(map(str, cell_ids))
