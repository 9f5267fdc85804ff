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

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvraft.testing.local_cluster import LocalCluster, LocalClusterError

__all__ = ["LocalCluster", "LocalClusterError"]

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        """Imports on first use, because every pytest run in the environment loads this package."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from kvraft.testing import local_cluster

        return getattr(local_cluster, name)

    def __dir__() -> list[str]:
        return __all__
