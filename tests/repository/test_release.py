"""What is released is the same bytes whoever builds it, and says from which commit it is."""

from __future__ import annotations

import hashlib
import json
import os
import runpy
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path
from xml.etree import ElementTree

import pytest

from kvraft.version import __version__

ROOT = Path(__file__).parents[2]


def built(source: Path, target: str, into: Path) -> Path:
    command = [sys.executable, "-m", "hatchling", "build", "--target", target, "--directory", str(into)]
    subprocess.run(
        command, cwd=source, env=os.environ | {"KVRAFT_COMPILE": "0"}, check=True, capture_output=True
    )
    (file,) = into.iterdir()
    return file


def test_the_sbom_lists_packages_that_could_not_be_audited() -> None:
    unaudited = runpy.run_path(str(ROOT / "tools" / "packaging" / "sbom.py"))["unaudited"]
    names = {each["name"] for each in unaudited([{"name": "PyJWT"}])}
    assert "lmdb" in names
    assert "pyjwt" not in names


def test_the_libraries_have_the_version_of_the_server() -> None:
    clients = ROOT / "clients"
    versions = {json.loads(file.read_text())["version"] for file in clients.glob("*/package.json")}
    versions.add(ElementTree.parse(clients / "java" / "pom.xml").findtext("{*}version"))
    assert versions == {__version__}


@pytest.mark.needs("git")
def test_a_wheel_of_the_checkout_is_that_of_its_source_distribution(tmp_path: Path) -> None:
    with tarfile.open(built(ROOT, "sdist", tmp_path / "sdist")) as source:
        source.extractall(tmp_path, filter="data")
        names = "\n".join(name.partition("/")[2] for name in source.getnames())
    command = ["git", "check-ignore", "--stdin"]
    ignored = subprocess.run(command, cwd=ROOT, input=names, capture_output=True, text=True, check=False)
    assert (ignored.returncode, ignored.stdout) == (1, ""), "build output is in the source archive"
    wheel = built(ROOT, "wheel", tmp_path / "direct")
    again = built(tmp_path / f"kvraft-{__version__}", "wheel", tmp_path / "indirect")
    assert hashlib.sha256(wheel.read_bytes()).digest() == hashlib.sha256(again.read_bytes()).digest()
    commit = subprocess.run(
        ["git", "rev-parse", "HEAD"], cwd=ROOT, capture_output=True, text=True, check=True
    )
    with zipfile.ZipFile(wheel) as files:
        written = files.read("kvraft/commit.txt").decode().partition("-")[0].strip()
        assert commit.stdout.startswith(written)
        assert len(written) == 12
        assert files.read("kvraft/constraints.txt") == (ROOT / "tools/packaging/constraints.txt").read_bytes()
        assert {"kvraft/py.typed", "kvctl/__main__.py", "kvraft/gateway/static/chat.js"} <= set(
            files.namelist()
        )
        files.extractall(tmp_path / "installed")
    ran = subprocess.run(
        [sys.executable, "-m", "kvraft", "--version"],
        cwd=tmp_path / "installed",
        capture_output=True,
        text=True,
        check=True,
    )
    assert ran.stdout.startswith(f"kvraft {__version__} ({written}")
