"""The pytest plugin: one fixture. Found by pytest through the entry point `pytest11`."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from kvraft.testing.local_cluster import LocalCluster


@pytest.fixture(scope="session")
def kvraft_cluster() -> Iterator[LocalCluster]:
    """A session-scoped three-node cluster. Tests share its key space, so each should use distinct keys."""
    with LocalCluster(nodes=3) as cluster:
        yield cluster
