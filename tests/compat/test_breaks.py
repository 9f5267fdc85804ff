"""The changelog announces every deliberate break."""

from __future__ import annotations

import pytest

import kvraft
from tests.compat.breaks import BREAKS, problems
from tests.compat.releases import ROOT

LISTED = {"words of a row": {"surface": "--old"}}


def announced_changes() -> list[str]:
    """Returns the first cells of the table rows in this version's section of the changelog."""
    changelog = (ROOT / "CHANGELOG.md").read_text()
    section = changelog.partition(f"\n## {kvraft.__version__}\n")[2].partition("\n## ")[0]
    return [line.split(" | ")[0] for line in section.splitlines() if line.startswith("| ")]


@pytest.mark.parametrize("words", BREAKS)
def test_a_break_is_in_the_table_of_the_changelog(words: str) -> None:
    assert any(words in change for change in announced_changes())


def test_only_a_listed_difference_is_accepted() -> None:
    assert problems("surface", ["removed: --old", "removed: --other"], LISTED) == ["removed: --other"]


def test_an_entry_applies_only_to_its_check() -> None:
    assert problems("python", ["removed: --old"], LISTED) == ["removed: --old"]


def test_an_obsolete_entry_is_reported() -> None:
    assert problems("surface", [], LISTED) == ["'--old' is listed in breaks.py, but nothing differs"]
