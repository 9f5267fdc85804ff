"""griffe finds no breaking change between the Python API of the last release and this version."""

from __future__ import annotations

from pathlib import Path

import griffe
import pytest

from tests.compat import python_api
from tests.compat.breaks import problems
from tests.compat.releases import FROZEN


def _breaks() -> list[str]:
    stubs = (FROZEN / "python.txt").read_text(), python_api.stub()
    old, new = (griffe.visit("kvraft", Path("kvraft.py"), each) for each in stubs)
    return [
        f"{each.obj.path}: {each.kind.name} {getattr(each.old_value or each.new_value, 'name', '')}"
        for each in griffe.find_breaking_changes(old, new)
    ]


def test_the_python_api_of_the_last_release_is_kept() -> None:
    assert problems("python", _breaks()) == []


def test_a_renamed_parameter_of_a_service_method_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvraft.client.kv.keyspace.Kv.get", lambda self, name: None)
    assert "kvraft.returned.Kv.get: PARAMETER_REMOVED key" in _breaks()
