"""The pytest plugin: one fixture. Found by pytest through the entry point `pytest11`."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from kvraft import testing


@pytest.fixture(scope="session")
def kvraft_cluster() -> Iterator[testing.LocalCluster]:
    """A session-scoped three-node cluster. Tests share its key space, so each should use distinct keys."""
    with testing.LocalCluster(nodes=3) as cluster:
        yield cluster
