"""The Python client's presence and media streams on a secured cluster, through failovers."""

from __future__ import annotations

import threading
from collections.abc import Iterator

import pytest

from kvraft.client import PermissionDenied, PresenceVisibility, SyncClient
from kvraft.testing import LocalCluster
from tests.cluster.harness import PATIENCE_S

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(auth=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def service(cluster: LocalCluster) -> Iterator[SyncClient]:
    with connect(cluster, cluster.service_token) as client:
        for user_id in ("ann", "bob", "eve"):
            client.sessions.register_device(user_id, "phone")
        yield client


def connect(cluster: LocalCluster, token: str, first: int = 1) -> SyncClient:
    """Returns a client whose streams start on the given node."""
    endpoints = [cluster.endpoint(each) for each in sorted(cluster.node_ids, key=lambda each: each != first)]
    return SyncClient(endpoints, tls=cluster.tls, token=token, timeout_s=PATIENCE_S)


def restart(cluster: LocalCluster, node_id: int) -> None:
    """Starts a killed node and waits until it serves, so that the next test can kill another."""
    cluster.start(node_id)
    with SyncClient(
        cluster.endpoint(node_id), tls=cluster.tls, token=cluster.service_token, timeout_s=PATIENCE_S
    ) as client:
        client.kv.get(b"config/any")


def test_a_presence_watch_yields_only_changes_across_a_leader_kill(
    cluster: LocalCluster, service: SyncClient
) -> None:
    leader = cluster.leader()
    lease_id = service.lease.grant(600).lease.lease_id
    service.sessions.open("eve", "phone", lease_id)
    with connect(cluster, cluster.user_token("ann"), leader) as ann:
        with pytest.raises(PermissionDenied):
            next(iter(ann.sessions.watch_presence("bob", ["eve"])))
        with ann.sessions.watch_presence("ann", ["bob", "eve"]) as watch:
            watchdog = threading.Timer(PATIENCE_S, watch.close)
            watchdog.daemon = True
            watchdog.start()
            changes = ((each.user_id, each.online) for each in watch)
            assert [next(changes), next(changes)] == [("bob", False), ("eve", True)]
            cluster.kill(leader)
            service.sessions.open("bob", "phone", lease_id)
            assert next(changes) == ("bob", True)
            service.settings.update("eve", presence_visibility=PresenceVisibility.NOBODY)
            assert next(changes) == ("eve", False)
            watchdog.cancel()
    restart(cluster, leader)
