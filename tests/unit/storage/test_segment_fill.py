"""Zero-filling a segment takes little longer on a disk with slow syncs."""

from __future__ import annotations

import os
from types import SimpleNamespace

import pytest

from kvraft.storage import direct_file
from kvraft.storage.log import segment


@pytest.mark.parametrize(("sync_s", "syncs"), [(0.001, 16), (0.7, 2)])
def test_only_fast_syncs_follow_every_piece(tmp_path, monkeypatch, sync_s, syncs) -> None:
    calls, write = [], os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda *arguments: calls.append("write") or write(*arguments))
    monkeypatch.setattr(os, "fdatasync", lambda _: calls.append("sync"), raising=False)
    monkeypatch.setattr(direct_file, "_FULL_SYNC", None)
    monkeypatch.setattr(segment, "time", SimpleNamespace(monotonic=lambda: sync_s * calls.count("sync")))
    segment.fill_with_zeros(tmp_path / "spare", 4 << 20)
    assert (calls.count("sync"), calls[-1]) == (syncs, "sync")
    assert (tmp_path / "spare").read_bytes() == bytes(4 << 20)
