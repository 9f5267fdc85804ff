"""Holds the changelog's "Changed" entries to the promise that a new policy is opt-in.

A break that is made on purpose comes with adjusted or new tests, so its entry may be the only sign of it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path

_OPT_IN = re.compile(r"(?:Level \d+: w|W)ith \[?`(?:--)?([\w.-]+)")


def changed_entries(changelog: str, version: str) -> list[str]:
    """Returns the entries under "Changed" in a version's section, each as one line."""
    section = changelog.partition(f"\n## {version}\n")[2].partition("\n## ")[0]
    text = section.partition("\n### Changed\n")[2].partition("\n### ")[0]
    return [" ".join(each.split()) for each in text.split("\n- ") if each.strip()]


def manual_of(root: Path) -> str:
    """Returns the text of all pages as one line."""
    return " ".join(word for page in sorted(root.glob("docs/**/*.md")) for word in page.read_text().split())


def problems(entries: list[str], released: str, current: str, contradicted: Mapping[str, str]) -> list[str]:
    """Returns the entries that are neither opt-in nor a correction, given the last release's manual and
    today's. `contradicted` is as in `corrections`."""

    def is_opt_in(entry: str) -> bool:
        if (found := _OPT_IN.match(entry)) is None:
            return False
        name = re.compile(rf"\b{re.escape(found[1])}\b")
        return name.search(current) is not None and name.search(released) is None

    quoted = [words for words, promise in contradicted.items() if promise and promise in released]
    return [
        *(
            f"it neither begins with 'With `a_new_setting`' nor is in CONTRADICTED: {entry}"
            for entry in entries
            if not is_opt_in(entry) and not any(words in entry for words in quoted)
        ),
        *(
            f"'{words}' needs an entry, and a quotation from the released manual"
            for words in contradicted
            if words not in quoted or not any(words in entry for entry in entries)
        ),
    ]
