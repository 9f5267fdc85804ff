from __future__ import annotations

import pytest

from tests.compat.releases import COMMITS, Tree, extract


@pytest.fixture(scope="session")
def releases(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Tree]:
    return {version: extract(version, tmp_path_factory.mktemp(version)) for version in COMMITS}
