"""The accepted differences from the last release. A release empties the lists."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from tests.compat.releases import ROOT


class Correction(NamedTuple):
    """Why a program of the release is not broken."""

    reason: str
    changelog: str
    """Words of its entry in CHANGELOG.md."""


CORRECTIONS: dict[str, dict[str, Correction]] = {}
"""By the group and the name that `test_last_release` reports. A Python test that is listed without
parameters does not run."""

OF_INTERNALS: dict[str, str] = {}
"""Tests that cannot run, as "cli/test_file.py::test_x" or a library's file, each with the private name that
is gone."""

REPLACED: dict[str, str] = {}
"""Replacements in the release's Python tests: private modules that they name in strings, and kvctl's text
for people. The tests' other assertions still apply."""


def problems(found: Mapping[str, str], listed: Mapping[str, Correction], version: str) -> list[str]:
    """Returns the differences that are not listed, and the entries that are obsolete or incomplete."""
    news = " ".join((ROOT / "CHANGELOG.md").read_text().partition(f"\n## {version}\n")[0].split())
    return [
        *(f"{name} differs from {version}:\n{text}" for name, text in found.items() if name not in listed),
        *(f"{name} is listed, but does not differ" for name in listed if name not in found),
        *(
            f"{name} needs a reason, and words that the changelog has after {version}"
            for name, (reason, words) in listed.items()
            if not (reason and words and words in news)
        ),
    ]
