"""griffe finds no breaking change between the Python API of a release and this version."""

from __future__ import annotations

from pathlib import Path

import griffe
import pytest

from tests.compat import python_api
from tests.compat.releases import COMMITS
from tests.compat.surface import FROZEN

INTERNAL = {
    "0.1.0": {
        *(
            f"{each}.failover"
            for each in ("RangeStream", "SessionWatch", "StateCheck", "UserExport", "Watch")
        ),
        *(f"Receiver.{each}" for each in ("attach", "detached", "fail", "take", "take_commands")),
        "Header.at",
        "StateCheck.request",
        "UserExport.request",
    }
}
"""Undocumented calls between the library's own classes that lacked an underscore. This list never grows."""


def _breaks(version: str) -> list[str]:
    stubs = (FROZEN / version / "python.txt").read_text(), python_api.stub()
    old, new = (griffe.visit("kvraft", Path("kvraft.py"), each) for each in stubs)
    found = []
    for each in griffe.find_breaking_changes(old, new):
        if (
            each.kind is griffe.BreakageKind.PARAMETER_CHANGED_DEFAULT
            and each.obj.parent.name == "RequestError"
        ):
            continue  # `applied` follows the reason, as in 0.2.0
        if f"{each.obj.parent.name}.{each.obj.name}" not in INTERNAL.get(version, ()):
            found.append(f"{each.obj.path}: {each.kind.name} {(each.old_value or each.new_value).name}")
    return found


@pytest.mark.parametrize("version", COMMITS)
def test_the_python_api_of_a_release_is_kept(version: str) -> None:
    assert _breaks(version) == []


def test_a_renamed_parameter_of_a_service_method_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvraft.client.kv.keyspace.Kv.get", lambda self, name: None)
    assert "kvraft.returned.Kv.get: PARAMETER_REMOVED key" in _breaks("0.2.0")
