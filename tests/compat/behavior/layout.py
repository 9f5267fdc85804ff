"""Gives the tests of a release today's layout, so that they compare with today's and find their helpers."""

from __future__ import annotations

import re
from pathlib import Path

from tests.compat.releases import COMMITS, unpack

LAST_UNGROUPED = "0.8.0"
"""The last release that had the members of `GROUPS` directly in `tests`."""
GROUPS = {
    "unit": ("cli", "native", "property", "typing"),
    "faults": ("crashpoints", "hostile", "powerloss"),
    "compat": ("golden",),
    "clients": ("interop",),
    "deploy": ("kube",),
    "repository": ("test_extensions",),
    "support": (
        *("branches", "certificates", "contract", "fakes", "interpreted", "launcher", "listener"),
        *("nightly", "requirements", "runtimes", "suites", "tar_filter"),
    ),
}
"""The present directories of the modules and packages that its tests may name."""


def unpack_tests(version: str, directory: Path) -> None:
    """Writes a release's `tests/unit` and `tests/cluster` into a directory."""
    unpack(version, directory, "tests/unit", "tests/cluster")
    versions = list(COMMITS)
    if versions.index(version) > versions.index(LAST_UNGROUPED):
        return
    unpack(version, directory, "tests/cli")
    tests = directory / "tests"
    moved = (tests / "cli").rename(tests / "unit" / "cli")
    for file in (*tests.rglob("*.py"), *moved.glob("scripts/*.txt")):
        text = _with_grouped_names(file.read_text())
        if file.parent == moved:
            text = text.replace("Path(__file__).parents[2]", "Path(__file__).parents[3]")
        file.write_text(text)


def _with_grouped_names(text: str) -> str:
    for group, members in GROUPS.items():
        names = "|".join(members)
        text = re.sub(rf"\btests([./])({names})\b", rf"tests\1{group}\1\2", text)
        text = re.sub(rf'covered_by="({names})(?=[./])', rf'covered_by="{group}/\1', text)
    return text.replace("from tests import ", "from tests.support import ")
