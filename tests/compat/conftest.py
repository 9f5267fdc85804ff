from __future__ import annotations

import pytest

from tests.compat.releases import COMMITS, LAST, Tree, extract


@pytest.fixture(scope="session")
def releases() -> dict[str, Tree]:
    return {version: extract(version) for version in COMMITS}


@pytest.fixture(scope="session")
def last(releases: dict[str, Tree]) -> Tree:
    """The last release."""
    return releases[LAST]
