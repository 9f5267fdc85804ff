"""The finding of a scan at start-up is stored, even if the process ends before the node runs."""

from __future__ import annotations

import asyncio
import faulthandler
import os
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from kvraft.process.supervisor import Supervisor
from kvraft.server.scans import ScanSchedule
from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.state import FIRST_GENERATION
from kvraft.storage.state.generations import DAMAGED, generation_path
from kvraft.storage.state.mismatch_file import MISMATCH, Mismatch, read_mismatch, write_mismatch
from tests.unit.storage.test_damage import opened

INDEX = 7


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[DataDirectory]:
    """That of a node which has crashed twice, and whose rows do not match their digest."""
    with closing(DataDirectory.open(tmp_path / "data")) as directory, ExitStack() as stack:
        monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
        monkeypatch.setattr(faulthandler, "enable", lambda descriptor: stack.callback(os.close, descriptor))
        with opened(directory.state_directory) as state:
            state.put(b"\x01key", b"value", b"never stored")
            state.mark_applied(INDEX, 1)
            state.flush_now()
        (directory.path / "CRASHES").write_text("Fatal Python error: Aborted\n" * 2)
        yield directory


@pytest.fixture
def generation(directory: DataDirectory) -> Path:
    return generation_path(directory.state_directory, FIRST_GENERATION)


def scan_and_restart(directory: DataDirectory) -> ScanSchedule:
    with opened(directory.state_directory) as state:
        schedule = ScanSchedule(directory, FIRST_GENERATION)
        asyncio.run(schedule.scan_first(state, Supervisor()))
    return ScanSchedule(directory, FIRST_GENERATION)


@pytest.mark.parametrize("is_suspended", [False, True])
def test_a_mismatch_awaits_its_confirmation(
    directory: DataDirectory, generation: Path, is_suspended: bool
) -> None:
    if is_suspended:
        write_mismatch(generation, Mismatch(index=3, offset=1, is_suspended=True))
    assert not scan_and_restart(directory).must_scan_first
    stored = read_mismatch(generation)
    assert (stored.index, stored.is_suspended) == (3 if is_suspended else INDEX, is_suspended)
    assert not (generation / DAMAGED).exists()


def test_a_mismatch_that_cannot_be_stored_is_found_again(directory: DataDirectory, generation: Path) -> None:
    (generation / MISMATCH).mkdir()
    assert scan_and_restart(directory).must_scan_first
