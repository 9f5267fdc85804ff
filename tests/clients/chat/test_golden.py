"""The encrypted storages of every release open whole, and their conversations continue."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from tests.clients.chat import golden
from tests.compat.releases import first_and_last

RELEASES = sorted({each.parent.name for each in golden.FOLDER.glob("*/encrypted.tar.xz")})


def test_released_storages_are_frozen() -> None:
    """If this fails, restore the files from git. A new layout must read them as they are."""
    pinned = dict(line.split()[::-1] for line in (golden.FOLDER / "SHA256SUMS").read_text().splitlines())
    assert pinned == {
        archive.relative_to(golden.FOLDER).as_posix(): hashlib.sha256(archive.read_bytes()).hexdigest()
        for archive in map(golden.archive_of, RELEASES)
    }


@pytest.mark.needs("node")
@pytest.mark.parametrize("version", first_and_last(RELEASES))
def test_devices_read_their_history_and_waiting_messages_and_send(version: str, tmp_path: Path) -> None:
    assert golden.check(tmp_path, golden.archive_of(version)).startswith("5 devices show ")
