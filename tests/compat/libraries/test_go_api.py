"""apidiff compares the Go module with every release."""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest

from tests.compat.libraries.sources import VERSIONS, extract, replace, require, run
from tests.compat.releases import first_and_last

pytestmark = pytest.mark.needs("go", "releases")

APIDIFF = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f"
ACCEPTED = re.compile(
    # A new RPC adds a method to the generated client interface.
    r"\./kvraft/v1\.\w+ServiceClient\.\w+: added"
    # Promoted from `Details`, which keeps `Error` comparable. See CHANGELOG.md.
    r"|\./kvraft\.Error\.Metadata: removed"
)
Released = Callable[[str], Path]


@pytest.fixture(scope="module")
def apidiff(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("apidiff")
    run("go", "install", APIDIFF, GOBIN=str(directory))
    return directory / "apidiff"


@pytest.fixture(scope="module")
def released(apidiff: Path, tmp_path_factory: pytest.TempPathFactory) -> Released:
    """A function that returns the export data of a release."""

    @cache
    def export(version: str) -> Path:
        file = tmp_path_factory.mktemp("go") / "api"
        run(apidiff, "-m", "-w", file, "kvraft.dev/go", cwd=extract(version, "go", file.parent))
        return file

    return export


def _breaks(apidiff: Path, released: Path, **environment: str) -> list[str]:
    report = run(apidiff, "-m", "-incompatible", released, "kvraft.dev/go", cwd=require("go"), **environment)
    changes = [line.removeprefix("- ") for line in report.splitlines()]
    return sorted(change for change in changes if not ACCEPTED.fullmatch(change))


@pytest.mark.parametrize("version", first_and_last(VERSIONS))
def test_the_api_of_a_release_is_kept(apidiff: Path, released: Released, version: str) -> None:
    assert _breaks(apidiff, released(version)) == []


def test_breaking_go_api_changes_are_detected(apidiff: Path, released: Released, tmp_path: Path) -> None:
    original = require("go") / "kvraft" / "errors.go"
    broken = Path(shutil.copy(original, tmp_path))
    replace(broken, "type Error struct {", "type Error struct {\n\tHints []string")
    replace(broken, ") GRPCStatus()", ") Status()")
    overlay = tmp_path / "overlay.json"
    overlay.write_text(json.dumps({"Replace": {str(original): str(broken)}}))
    flags = f"{os.environ.get('GOFLAGS', '')} -overlay={overlay}"
    assert _breaks(apidiff, released("0.2.0"), GOFLAGS=flags) == [
        "./kvraft.(*Error).GRPCStatus: removed",
        "./kvraft.Error: old is comparable, new is not",
    ]
