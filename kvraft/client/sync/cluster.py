"""`client.cluster` for code without an event loop."""

from __future__ import annotations

from kvraft.client.cluster import Cluster
from kvraft.client.sync.blocking import Blocking, blocking
from kvraft.client.sync.iterating import blocking_stream


class SyncCluster(Blocking[Cluster]):
    """`client.cluster`: the methods of `Cluster`, blocking."""

    __slots__ = ()

    status = blocking(Cluster.status)
    status_of_all = blocking(Cluster.status_of_all)
    hash_log = blocking(Cluster.hash_log)
    largest_owners = blocking(Cluster.largest_owners)
    scan_state = blocking(Cluster.scan_state)
    compact_state = blocking(Cluster.compact_state)
    alarms = blocking(Cluster.alarms)
    backup = blocking_stream(Cluster.backup)
    add_member = blocking(Cluster.add_member)
    update_member = blocking(Cluster.update_member)
    promote_member = blocking(Cluster.promote_member)
    reseed_member = blocking(Cluster.reseed_member)
    remove_member = blocking(Cluster.remove_member)
    transfer_leadership = blocking(Cluster.transfer_leadership)
    finalize_upgrade = blocking(Cluster.finalize_upgrade)
