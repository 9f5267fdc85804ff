"""The retention of partial backups in a directory that two clusters share."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from datetime import timedelta
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from kvraft.backup import cell_set
from kvraft.backup.directory import BackupDirectory
from kvraft.backup.origin import Origin
from kvraft.backup.parts import verify
from kvraft.node.cells.cells import Cells
from tests.unit.backup_writer.test_scheduled_backups import NOW, Story

OWN, OTHER = 7, 8


async def write(folder: Path, history_id: int, age_hours: int, suffix: str) -> Path:
    """Writes a backup directory with the file of cell 0."""
    (scratch := folder.parent / str(age_hours)).mkdir()
    writer = Story(scratch)
    writer.set_origin(Origin(history_id=history_id, deployment_id=history_id))
    writer.node.wall_ms -= age_hours * 3_600_000
    await writer.backups.run_once()
    (file,) = writer.folder.glob("*.kvraft")
    (path := folder / f"{file.stem}.{suffix}").mkdir()
    with file.rename(path / cell_set.file_name(0)).open("rb") as opened:
        manifest = cell_set.manifest_of(1, {0: verify(opened)}, [1] if suffix == "partial" else [])
    (path / cell_set.MANIFEST).write_bytes(manifest)
    return path


@pytest.mark.parametrize("suffix", ["partial", "cells"])
@pytest.mark.parametrize(
    ("older", "age_hours", "newer", "stays"),
    [(OWN, 2, OWN, False), (OTHER, 2, OWN, True), (OTHER, 99, OWN, False), (OWN, 99, OTHER, True)],
    ids=["replaced", "of another cluster", "of another cluster and overdue", "last of this cluster"],
)
def test_a_partial_backup_is_displaced_only_by_its_own_cluster_until_it_is_overdue(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    older: int,
    age_hours: int,
    newer: int,
    suffix: str,
    stays: bool,
) -> None:
    async def story() -> None:
        at = Story(tmp_path)
        at.set_origin(Origin(history_id=OWN, deployment_id=OWN))
        partial = await write(at.folder, older, age_hours, "partial")
        await write(at.folder, newer, 1, suffix)
        monkeypatch.setattr(Cells, "is_sharded", True)
        monkeypatch.setattr(Cells, "optional", AsyncMock(return_value=None))
        await at.backups.partial.prune()
        assert partial.exists() == stays

    asyncio.run(story())


@pytest.mark.parametrize("by", ["its own node", "the next backup"])
def test_a_writer_that_resumes_cannot_finish_a_backup_that_is_being_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, by: str
) -> None:
    shelf, rmtree = BackupDirectory(tmp_path, "chat"), shutil.rmtree
    path, unfinished = shelf.begin_cells(NOW)
    (unfinished / cell_set.file_name(0)).touch()

    def delete_while_the_writer_resumes(folder: Path, **options: bool) -> None:
        (folder / cell_set.file_name(0)).unlink()
        with contextlib.suppress(FileNotFoundError):
            unfinished.rename(path)  # the last step of `keep_cells`
        rmtree(folder, **options)

    monkeypatch.setattr(shutil, "rmtree", delete_while_the_writer_resumes)
    if by == "its own node":
        shelf.discard_cells(path)
    else:
        shelf.begin_cells(NOW + timedelta(hours=1))[1].rmdir()
    assert list(tmp_path.iterdir()) == []
