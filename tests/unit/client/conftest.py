from __future__ import annotations

from collections.abc import Iterator

import pytest

from kvraft.client.wire import links
from tests.support.fakes.kv_server import FakeNode, FakeServer


@pytest.fixture(autouse=True)
def own_connections(request: pytest.FixtureRequest) -> Iterator[None]:
    """gRPC shares connections, and their backoff, among channels with equal options. A server on the port
    of an earlier test's would be unreachable until that backoff ends."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            links, "CHANNEL_OPTIONS", (*links.CHANNEL_OPTIONS, ("kvraft.test", request.node.nodeid))
        )
        yield


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with FakeServer() as server:
        yield server


@pytest.fixture
def node(server: FakeServer) -> FakeNode:
    return server.node


@pytest.fixture
def pair() -> Iterator[tuple[FakeServer, FakeServer]]:
    """Two servers; each has keys of its own, so that a test sees who answered. They know the same clients
    and their numbers, as the nodes of one cluster do."""
    node = FakeNode()
    other = FakeNode(member_id=2, leader_id=2, clients=node.clients, answers=node.answers)
    with FakeServer(node) as first, FakeServer(other) as second:
        yield first, second
