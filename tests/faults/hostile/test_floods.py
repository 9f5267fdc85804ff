"""Floods of the leader of three real nodes: it lives, its memory is bounded, and no call of others fails."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from tests.cluster.support.harness import Cluster
from tests.faults.hostile.floods import FLOODS
from tests.faults.hostile.neighbour import measure
from tests.support.fakes.servers import needs_nghttp2

MEMORY_MIB_MAX = 800
"""Of the node that is flooded, for a moment; idle it has 60, and without limits it had several thousand."""
CALLS = 100


@pytest.fixture(scope="module")
def runner() -> Iterator[asyncio.Runner]:
    with asyncio.Runner() as runner:
        yield runner


@pytest.fixture(
    scope="module",
    params=[pytest.param("nghttp2", marks=needs_nghttp2), pytest.param("grpcio", marks=pytest.mark.nightly)],
)
def cluster(
    request: pytest.FixtureRequest, runner: asyncio.Runner, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    """One for all floods: what one leaves behind, the next finds."""
    cluster = Cluster(tmp_path_factory.mktemp("nodes"), flags=[f"--transport={request.param}"])
    runner.run(cluster.__aenter__())
    try:
        assert {each.transport for each in runner.run(cluster.statuses())} == {request.param}
        yield cluster
    finally:
        runner.run(cluster.__aexit__(None, None, None))


@pytest.mark.parametrize("name", FLOODS)
def test_flood_keeps_memory_bounded_and_other_clients_served(
    runner: asyncio.Runner, cluster: Cluster, name: str
) -> None:
    measured = runner.run(measure(cluster, FLOODS[name], calls=CALLS))
    assert measured.failures == []
    assert measured.most_mib < MEMORY_MIB_MAX
