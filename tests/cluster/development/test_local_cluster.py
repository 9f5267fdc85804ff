"""What an application's tests get: real nodes, soon, and nothing left of them."""

from __future__ import annotations

import tempfile
import urllib.request
from pathlib import Path

import pytest

from kvraft.client import Role, SyncClient
from kvraft.testing import LocalCluster, LocalClusterError


def test_local_cluster_restarts_nodes_and_removes_its_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with LocalCluster(nodes=3) as cluster, SyncClient(cluster.endpoints) as client:
        client.kv.put(b"greeting", b"hello")
        leader = cluster.leader()
        cluster.kill(leader)
        kept = client.kv.get(b"greeting").kv
        assert kept is not None
        assert kept.value == b"hello"
        cluster.start(leader)
        with pytest.raises(ValueError, match=f"node {leader} is already running"):
            cluster.start(leader)
        with SyncClient(cluster.endpoint(leader), timeout_s=20) as again:
            kept = again.kv.get(b"greeting").kv
            assert kept is not None
        assert "serving" in cluster.log(leader)
    assert list(tmp_path.iterdir()) == []


def test_local_cluster_has_a_leader_on_entry() -> None:
    with LocalCluster(nodes=3) as cluster, SyncClient(cluster.endpoints) as client:
        assert client.cluster.status(cluster.endpoint(cluster.leader())).role is Role.LEADER


def test_local_cluster_works_with_one_node() -> None:
    with LocalCluster(nodes=1) as cluster, SyncClient(cluster.endpoints) as client:
        assert client.kv.put(b"k", b"v").header.member_id == 1


@pytest.mark.cold_start
def test_a_cluster_may_have_a_gateway() -> None:
    with LocalCluster(nodes=1, secure=True, gateway=True) as cluster:
        request = urllib.request.Request(f"{cluster.gateway_url}/v1/keys/a", b"1", method="PUT")
        urllib.request.urlopen(request).close()
        with SyncClient(cluster.endpoints, tls=cluster.tls) as client:
            assert client.kv.get(b"a").kv is not None


def test_local_cluster_reports_why_it_failed_to_start(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvraft.testing.local_cluster._FLAGS", ("--no-such-flag",))
    with pytest.raises(LocalClusterError, match="No such option"), LocalCluster(nodes=1):
        pass


def test_local_cluster_requires_at_least_one_node() -> None:
    with pytest.raises(ValueError, match="at least one"):
        LocalCluster(nodes=0)
