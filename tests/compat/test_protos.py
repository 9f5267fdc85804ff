"""`buf breaking` against the last release."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.compat.breaks import problems
from tests.compat.releases import BUF, FROZEN, ROOT

RULES = {
    "use": ["FILE", "FIELD_NO_DELETE_UNLESS_NAME_RESERVED", "FIELD_NO_DELETE_UNLESS_NUMBER_RESERVED"],
    "except": ["FIELD_NO_DELETE"],
}
"""The strictest category, which also protects generated code. A field may be removed if it is reserved."""


def _breaks(protos: Path) -> list[str]:
    image, config = FROZEN / "protos.binpb.gz", json.dumps({"version": "v2", "breaking": RULES})
    command = [BUF, "breaking", "--against", image, "--config", config]
    done = subprocess.run(command, cwd=protos, capture_output=True, text=True, check=False)
    assert done.returncode in (0, 100), done.stderr
    return done.stdout.splitlines()


def test_the_protos_of_the_last_release_are_kept() -> None:
    assert problems("protos", _breaks(ROOT / "protos")) == []


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("rpc Put(", "rpc Store(", 'RPC "Put" on service "KvService" was deleted'),
        ("bool return_previous = ", "// ", "was deleted without reserving the number"),
    ],
    ids=["renamed RPC", "field that is not reserved"],
)
def test_a_break_is_detected(old: str, new: str, message: str, tmp_path: Path) -> None:
    protos = shutil.copytree(ROOT / "protos", tmp_path / "protos")
    file = protos / "kvraft" / "v1" / "kv.proto"
    file.write_text(file.read_text().replace(old, new))
    assert message in "\n".join(problems("protos", _breaks(protos)))
