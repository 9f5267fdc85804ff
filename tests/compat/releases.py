"""The released versions, extracted from git history."""

from __future__ import annotations

import io
import os
import re
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

import kvraft
from tests.support.launcher import RELEASES

ROOT = Path(__file__).parents[2]
BUF = Path(sys.executable).with_name("buf")
COMMITS = {
    "0.1.0": "0e30f34783e887421ed4031d2a233aaf75e57a01",
    "0.2.0": "cc2beb1e4f13dafea1c0089ebfa17e1d80310c67",
    "0.3.0": "612c39e2742166783e750bec8cddc5a321278198",
    "0.4.0": "edd2f640f06fdaa24482cff97e508b42bb270e8a",
    "0.5.0": "3fb05580e3ef40e2298076271baf50bd14e46aad",
    "0.6.0": "ace37b494aa2d4d5bbf91688c46e5897c055498d",
    "0.7.0": "f404e6591ee70828f8ea72aa7aac373031609e25",
    "0.8.0": "902972d02e7afba1cbcae3e33e260187af59a59e",
    "0.9.0": "8bc4480cee59ffd604524edf24f3cfc8972ea20f",
}
"""Every release, oldest first. Entries are only added."""
EARLIER = [version for version in COMMITS if version != kvraft.__version__]
LAST = EARLIER[-1]
"""The release whose programs keep working, and from which an upgrade is rolling."""
FROZEN = Path(__file__).parent / "frozen" / LAST
"""Its public API."""


def unless_last(version: str) -> list[pytest.MarkDecorator]:
    """Returns the marks of a slow case. The landing gate runs it for the last release, from which most users
    upgrade, so a further release does not lengthen that gate."""
    return [] if version == LAST else [pytest.mark.release]


def unless_first_or_last(version: str, first: str) -> list[pytest.MarkDecorator]:
    """Like `unless_last`, but the landing gate also runs the case for `first`, the oldest release that has
    it. That one differs most from this version."""
    return [] if version == first else unless_last(version)


def first_and_last(versions: Sequence[str]) -> list[object]:
    """Returns releases as the parameters of a test that the landing gate runs for the first and the last."""
    return [pytest.param(each, marks=unless_first_or_last(each, versions[0])) for each in versions]


def stopped_since(first: str) -> list[object]:
    """Returns the releases from `first` on that need an upgrade with downtime, as the parameters of a test.
    The landing gate runs the newest."""
    *older, newest = EARLIER[EARLIER.index(first) : -1]
    return [*(pytest.param(each, marks=pytest.mark.release) for each in older), newest]


@dataclass(frozen=True)
class Tree:
    """The source of one version. It runs on the dependencies of the current environment."""

    path: Path

    @property
    def version(self) -> str:
        return re.findall(r'__version__ = "(.*)"', (self.path / "kvraft" / "version.py").read_text())[0]

    @property
    def level(self) -> int:
        """The highest feature level that it supports. Releases before 0.3.0 have only level 1."""
        file = self.path / "kvraft" / "machine" / "features.py"
        return int(re.findall(r"(?m)^LATEST = (\d+)", file.read_text())[0]) if file.exists() else 1

    @property
    def environment(self) -> dict[str, str]:
        """Variables that make Python import this version instead of the installed one."""
        return {"PYTHONPATH": f"{self.path}{os.pathsep}{self.path / 'cli'}", "PYTHONSAFEPATH": "1"}

    def python(self, *arguments: str | Path, stdin: str = "") -> str:
        """Runs Python with this version and returns its output."""
        done = subprocess.run(
            [sys.executable, *arguments],
            env=os.environ | self.environment,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=300,
            check=False,
        )
        assert done.returncode == 0, f"{arguments}: {done.stdout}{done.stderr}"
        return done.stdout


CURRENT = Tree(ROOT)


def unpack(version: str, directory: Path, *paths: str | Path) -> None:
    """Writes paths of a release into a directory. The test needs the mark `needs("releases")`."""
    command = ["git", "archive", "--format=zip", "-0", COMMITS[version], *paths]
    archive = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True)
    with zipfile.ZipFile(io.BytesIO(archive.stdout)) as files:
        files.extractall(directory)


def extract(version: str) -> Tree:
    """Returns the source of a release. All workers and runs share it, and with it its bytecode."""
    directory = RELEASES / COMMITS[version]
    if not directory.exists():
        RELEASES.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(dir=RELEASES) as scratch:
            unpack(version, Path(scratch, "source"), "kvraft", "cli")
            try:
                Path(scratch, "source").rename(directory)
            except OSError:
                if not directory.exists():  # otherwise another worker was faster
                    raise
    return Tree(directory)
