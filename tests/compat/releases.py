"""The released versions, extracted from git history."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
BUF = Path(sys.executable).with_name("buf")
COMMITS = {
    "0.1.0": "0e30f34783e887421ed4031d2a233aaf75e57a01",
    "0.2.0": "cc2beb1e4f13dafea1c0089ebfa17e1d80310c67",
    "0.3.0": "612c39e2742166783e750bec8cddc5a321278198",
}
"""Every release, oldest first. Entries are only added."""


@dataclass(frozen=True)
class Tree:
    """The source of one version. It runs on the dependencies of the current environment."""

    path: Path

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


def extract(version: str, directory: Path) -> Tree:
    """Writes the source of a release into a directory."""
    command = ["git", "archive", COMMITS[version], "kvraft", "cli"]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if archive.returncode != 0:
        pytest.skip(f"release {version} is not in the git history: run `git fetch --unshallow`")
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return Tree(directory)
