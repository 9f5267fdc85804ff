"""apidiff compares the Go module with the last release."""

from __future__ import annotations

import json
import os
import re
import shutil
from pathlib import Path

import pytest

from tests.compat.breaks import problems
from tests.compat.libraries.sources import extract, replace, require, run

pytestmark = pytest.mark.needs("go", "releases")

APIDIFF = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f"
NEW_RPC = re.compile(r"\./kvraft/v1\.\w+ServiceClient\.\w+: added")
"""It adds a method to the generated client interface."""


@pytest.fixture(scope="module")
def apidiff(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("apidiff")
    run("go", "install", APIDIFF, GOBIN=str(directory))
    return directory / "apidiff"


@pytest.fixture(scope="module")
def released(apidiff: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The export data of the last release."""
    file = tmp_path_factory.mktemp("go") / "api"
    run(apidiff, "-m", "-w", file, "kvraft.dev/go", cwd=extract("go", file.parent))
    return file


def _breaks(apidiff: Path, released: Path, **environment: str) -> list[str]:
    report = run(apidiff, "-m", "-incompatible", released, "kvraft.dev/go", cwd=require("go"), **environment)
    changes = [line.removeprefix("- ") for line in report.splitlines()]
    return problems("go", sorted(change for change in changes if not NEW_RPC.fullmatch(change)))


def test_the_api_of_the_last_release_is_kept(apidiff: Path, released: Path) -> None:
    assert _breaks(apidiff, released) == []


@pytest.mark.release(covered_by="test_the_api_of_the_last_release_is_kept")
def test_breaking_go_api_changes_are_detected(apidiff: Path, released: Path, tmp_path: Path) -> None:
    original = require("go") / "kvraft" / "errors.go"
    broken = Path(shutil.copy(original, tmp_path))
    replace(broken, "type Error struct {", "type Error struct {\n\tHints []string")
    replace(broken, ") GRPCStatus()", ") Status()")
    overlay = tmp_path / "overlay.json"
    overlay.write_text(json.dumps({"Replace": {str(original): str(broken)}}))
    flags = f"{os.environ.get('GOFLAGS', '')} -overlay={overlay}"
    assert _breaks(apidiff, released, GOFLAGS=flags) == [
        "./kvraft.(*Error).GRPCStatus: removed",
        "./kvraft.Error: old is comparable, new is not",
    ]
