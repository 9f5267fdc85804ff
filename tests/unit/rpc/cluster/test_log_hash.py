"""Logs with the same entries have the same hash, however they were written."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from kvraft.raft.types import Index
from kvraft.rpc.cluster import log_hash
from kvraft.rpc.cluster.log_hash import hash_log
from tests.unit.storage.log_samples import create, entry, write


def test_log_hash_depends_only_on_the_entries(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    one, other, wrong = (create(tmp_path / name) for name in ("one", "other", "wrong"))
    one.append(write(1, 9))
    for first in (1, 4, 7):
        other.append(write(first, first + 2))
    wrong.append(write(1, 8))
    wrong.append(write(9, 9, data=b"something else"))

    def hashed(log: object, first: int, last: int) -> tuple[int, int]:
        return asyncio.run(hash_log(log, Index(first), Index(last)))  # type: ignore[arg-type]

    assert hashed(one, 1, 9) == hashed(other, 1, 9) != hashed(wrong, 1, 9)
    assert hashed(one, 1, 8) == hashed(wrong, 1, 8)
    assert hashed(one, 2, 9)[0] == 9
    assert hashed(one, 5, 10) == (4, 0), "entry 10 is not on the disk yet"
    monkeypatch.setattr(log_hash, "HASHED_BYTES_MAX", 3 * entry(1).size_bytes)
    monkeypatch.setattr(log_hash, "_READ_BYTES", entry(1).size_bytes)
    assert hashed(one, 1, 9) == hashed(other, 1, 9) == hashed(one, 1, 3), "all end a call at the same entry"
    for log in (one, other, wrong):
        log.close()
