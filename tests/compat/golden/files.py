"""The small files that a node keeps beside its state and its backups, from 0.9.0.

    MISMATCH                       a digest mismatch that the node has not been fenced for
    BACKUP_LOCATION                the directory for backups that the node has accepted
    ARCHIVE_LOCATION               the same for the log archive
    backups/.test.location         the marker of that directory, which an operator has adopted
    backups/test*-erasures.jsonl   the erasure list, and a node's copy with a further erasure

A node ignores the first three if it cannot read them, so no other test would notice a changed format.
"""

from __future__ import annotations

import shutil
from contextlib import chdir
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from kvraft.backup import audit_files, erasures
from kvraft.backup_writer.location import ARCHIVE_RECORD_FILE, BACKUP_RECORD_FILE, Location
from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.raft.types import Index
from kvraft.storage.state.mismatch_file import Mismatch, read_mismatch, write_mismatch
from tests.unit.backup.test_erasures import digest, erasure

_MISMATCH = Mismatch(Index(8), 2**64 - 1, is_suspended=True)
_BACKUPS = Path("backups")
_ERASED = ("dora", "eve")


def _location(record_name: str) -> Location:
    """Its paths are relative to the working directory."""
    flags = {"node_id": "1", "cluster_name": "test", "initial_members": "1=[::1]:1,[::1]:2", "data_dir": "/"}
    config = reader.load(ServerConfig, None, {}, flags)
    return Location(_BACKUPS, replace(config, data_dir=Path(), backup_volume="first"), record_name)


def _accept(location: Location) -> None:
    location.accept(location.check())


def write(folder: Path) -> None:
    """Replaces a folder."""
    shutil.rmtree(folder, ignore_errors=True)
    (backups := folder / _BACKUPS).mkdir(parents=True)
    write_mismatch(folder, _MISMATCH)

    with chdir(folder):
        _accept(location := _location(BACKUP_RECORD_FILE))
        (_BACKUPS / ".test.location").write_bytes(b"")
        _accept(location)
        _accept(_location(ARCHIVE_RECORD_FILE))

    time = datetime(2025, 1, 1, tzinfo=UTC)
    entries = [erasure(user_id, revision, time) for revision, user_id in enumerate(_ERASED, 1)]
    shared = erasures.ErasureList(backups / "test-erasures.jsonl", 1)
    shared.note(entries[:1])
    shared.own_copy().note(entries)


def check(folder: Path) -> None:
    """Asserts that this version reads what `write` has stored. It changes nothing."""
    assert read_mismatch(folder) == _MISMATCH

    with chdir(folder):
        location = _location(BACKUP_RECORD_FILE)
        assert location.markers[1:] == [location.check()]
        assert _location(ARCHIVE_RECORD_FILE).markers == [location.check()]

    lists = erasures.lists_in([folder / _BACKUPS], "test")
    erased = {
        erasures.is_copy(file): [line.user_id_sha256 for _, line in audit_files.read(file)] for file in lists
    }
    digests = [digest(user_id) for user_id in _ERASED]
    assert erased == {False: digests[:1], True: digests}
