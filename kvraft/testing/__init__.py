"""A temporary local cluster for application tests. It starts in about 2 seconds.

    from kvraft.client import SyncClient
    from kvraft.testing import LocalCluster

    def test_my_service():
        with LocalCluster(nodes=3) as cluster, SyncClient(cluster.endpoints) as client:
            client.kv.put(b"greeting", b"hello")
            cluster.kill(cluster.leader())
            assert client.kv.get(b"greeting").kv.value == b"hello"

local_cluster        `LocalCluster`, which runs nodes as child processes
fixtures             the `kvraft_cluster` fixture, which pytest discovers automatically
"""

from kvraft.testing.local_cluster import LocalCluster, LocalClusterError

__all__ = ["LocalCluster", "LocalClusterError"]
