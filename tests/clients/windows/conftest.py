"""The fixtures of the cases, which run on Windows."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest


def _select(cluster: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in json.loads(os.environ["KVRAFT_TEST_CLUSTERS"])[cluster].items():
        monkeypatch.setenv(name, value)


@pytest.fixture(autouse=True)
def single(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Selects the cluster of three nodes, and a working directory with a space and an accent."""
    _select("single", monkeypatch)
    (directory := tmp_path / "My Projéct").mkdir()
    monkeypatch.chdir(directory)


@pytest.fixture
def sharded(single: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Selects the cluster of two cells."""
    _select("sharded", monkeypatch)
