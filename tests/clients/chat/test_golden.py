"""The encrypted storages of every release open whole, and their conversations continue."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from tests.clients.chat import golden
from tests.compat.releases import COMMITS, first_and_last

RELEASES = [version for version in COMMITS if version not in ("0.1.0", "0.2.0", "0.3.0", "0.4.0")]


def test_released_storages_are_frozen() -> None:
    """If this fails, restore the files from git. A new layout must read them as they are."""
    pinned = dict(line.split()[::-1] for line in (golden.FOLDER / "SHA256SUMS").read_text().splitlines())
    for archive in map(golden.archive_of, RELEASES):
        name = archive.relative_to(golden.FOLDER).as_posix()
        assert hashlib.sha256(archive.read_bytes()).hexdigest() == pinned[name]


@pytest.mark.needs("node")
@pytest.mark.parametrize("version", first_and_last(RELEASES))
def test_devices_read_their_history_and_waiting_messages_and_send(version: str, tmp_path: Path) -> None:
    assert golden.check(tmp_path, golden.archive_of(version)).startswith("5 devices show ")
