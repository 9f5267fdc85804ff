"""Backups of the healthy cells while another is down."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from kvraft.backup.cell_set import CellSet
from tests.cluster.support.cell_admin import back_up, kvctl, restore_cell
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually


@pytest.mark.sampled
@pytest.mark.parametrize("down", [0, 1])
def test_a_manual_backup_is_partial_only_on_request_and_says_so(tmp_path: Path, down: int) -> None:
    complete, partial = tmp_path / "monday", tmp_path / "tuesday"

    async def story() -> None:
        async with Cells(tmp_path / "old", cells=3, auth=True) as cells:
            await back_up(cells, complete, "--allow-partial")
            assert CellSet.read(complete).missing == ()
            await cells[down].kill(1)
            if down:
                await cells.move_shards(7, down, wait=False)  # a move that is stuck must not prevent it
            assert "--allow-partial" in await back_up(cells, partial, "--timeout=2", at=2, exit_code=3)
            assert not partial.exists()
            assert f"missing cells: {down}" in await back_up(
                cells, partial, "--allow-partial", at=2, exit_code=10
            )
            assert set(CellSet.read(partial).digests) == {0, 1, 2} - {down}
            for command in ("verify", "show"):
                assert "partial" in await kvctl(cells, "backup", command, partial, exit_code=10)
            new = Cells(tmp_path / "new", cells=3)
            assert "is partial" in restore_cell(partial, 2, new[2], "--accept-resurrection").stderr
            assert not new[2].data_directory(1).exists()

            manifest = json.loads((partial / "manifest.json").read_text())
            assert manifest["format"] != json.loads((complete / "manifest.json").read_text())["format"]

    asyncio.run(story())


@pytest.mark.sampled
@pytest.mark.parametrize("down", [0, 1])
def test_scheduled_backups_continue_and_keep_the_last_one_of_the_lost_cell(tmp_path: Path, down: int) -> None:
    shelf, copies, partial_copies = (tmp_path / name for name in ("backups", "copies", "partial"))
    for each in (shelf, copies, partial_copies):
        each.mkdir()
    flags = [
        f"--backup-directory={shelf}",
        "--backup-volume=test",
        "--backup-interval-ms=5000",
        "--backup-keep=last=1",
        f"--backup-command=cp -r -t {copies}",
        f"--backup-partial-command=cp -r -t {partial_copies}",
    ]

    async def has_all_cells() -> bool:
        return any(len(list(each.glob("cell-*"))) == 3 for each in copies.glob("*.cells"))

    async def has_rotated() -> bool:
        return len(list(partial_copies.iterdir())) >= 3 and len(list(shelf.glob("*.partial"))) == 1

    async def story() -> None:
        async with Cells(tmp_path / "cells", cells=3, flags=flags) as cells:
            await eventually(has_all_cells, "a backup has all cells")
            await cells[down].kill(1)
            await eventually(has_rotated, "partial backups replace each other")
        assert set(CellSet.read(max(shelf.glob("*.cells"))).digests) == {0, 1, 2}
        assert CellSet.read(max(shelf.glob("*.partial"))).missing == (down,)
        assert not list(copies.glob("*.partial"))

    asyncio.run(story())
