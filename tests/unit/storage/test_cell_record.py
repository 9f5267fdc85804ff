"""The record of a node's cell in its data directory."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.errors import DataDirectoryError


def test_a_repeated_first_start_replaces_the_record(tmp_path: Path) -> None:
    previous = 0
    for cell_id in (2, 65_535, 0, 0):
        with closing(DataDirectory.open(tmp_path)) as directory:
            assert directory.cell_id == previous
            directory.record_cell(cell_id)
        assert (tmp_path / "CELL").exists() == bool(cell_id)
        previous = cell_id


def test_a_damaged_record_is_refused(tmp_path: Path) -> None:
    with closing(DataDirectory.open(tmp_path)) as directory:
        (tmp_path / "CELL").write_bytes(b"\xff")
        with pytest.raises(DataDirectoryError, match="CELL does not hold a readable cell ID"):
            _ = directory.cell_id
