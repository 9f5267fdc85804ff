"""The manifest of a sharded cluster's backup."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from kvraft.backup.cell_set import MANIFEST, CellSet, manifest_of
from kvraft.backup.errors import BackupError
from kvraft.backup.parts import Backup, BackupCell
from kvraft.v1.backup_pb2 import BackupManifest, BackupSummary

HOLD_ID = 2**63
BACKUPS = {
    cell_id: Backup.of(
        BackupManifest(cell={"cell_id": cell_id, "hold_id": HOLD_ID, "cell_ids": [0, 2]}),
        BackupSummary(state_digest=100 + cell_id),
    )
    for cell_id in (0, 2)
}


def written(directory: Path, backups: dict[int, Backup]) -> CellSet:
    (directory / MANIFEST).write_bytes(manifest_of(HOLD_ID, backups))
    return CellSet.read(directory)


@pytest.mark.parametrize(
    "other",
    [
        BACKUPS[0],
        replace(BACKUPS[2], cell=None),
        replace(BACKUPS[2], cell=BackupCell(2, 7, (0, 2))),
        replace(BACKUPS[2], state_digest=1),
    ],
    ids=["another cell", "unsharded", "another hold", "another state"],
)
def test_backup_set_accepts_only_the_file_in_its_manifest(tmp_path: Path, other: Backup) -> None:
    cell_set = written(tmp_path, BACKUPS)
    cell_set.check(2, BACKUPS[2])
    with pytest.raises(BackupError, match="belongs to another backup"):
        cell_set.check(2, other)


def test_cell_missing_from_a_backup_set_is_detected(tmp_path: Path) -> None:
    with pytest.raises(BackupError, match=r"cell-2\.kvraft is missing"):
        written(tmp_path, BACKUPS).file(2)
    with pytest.raises(BackupError, match="has no cell 1, only 0, 2"):
        written(tmp_path, BACKUPS).file(1)
    with pytest.raises(BackupError, match="lists the cells 0 of 0, 2"):
        written(tmp_path, {0: BACKUPS[0]}).check(0, BACKUPS[0])


@pytest.mark.parametrize("contents", [None, b"", b"[]", b"\xff", b'{"cells": [{"cell_id": 1e999}]}'])
def test_an_absent_or_damaged_manifest_is_refused(tmp_path: Path, contents: bytes | None) -> None:
    if contents is not None:
        (tmp_path / MANIFEST).write_bytes(contents)
    with pytest.raises(BackupError, match=MANIFEST):
        CellSet.read(tmp_path)
