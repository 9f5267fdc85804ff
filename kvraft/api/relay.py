"""Calls that a node relays from its admin socket to another node (`kvraft.rpc.cells.relay`)."""

from __future__ import annotations

PREFIX = "/kvraft.relay/"
"""The path of such a call is PREFIX, the other node's client address, and the path of the method. A node that
cannot relay therefore rejects it, instead of responding in the other's place."""
STATUS = "/kvraft.v1.ClusterService/Status"
OF_NODE = frozenset({STATUS, "/kvraft.v1.ClusterService/HashLog"})
"""A node accepts these in any state."""
UNSHARDED = OF_NODE | {"/kvraft.v1.AdminService/GetErasure", "/kvraft.v1.ClusterService/ScanState"}
"""All that an unsharded cluster accepts. They change no data, and reveal no more than the log does."""
METHODS = frozenset(
    {
        *UNSHARDED,
        "/kvraft.v1.ClusterService/Backup",
        "/kvraft.v1.ClusterService/ListLargestOwners",
        "/kvraft.v1.CellService/GetShardMap",
        "/kvraft.v1.AdminService/CheckState",
        "/kvraft.v1.AdminService/ListAuditEntries",
        "/kvraft.v1.AdminService/ForceRewrite",
        "/kvraft.v1.AdminService/PreviewLifetimePolicy",
    }
)
"""The methods that kvctl must call in each cell. None of them changes keys, users, permissions or members."""
