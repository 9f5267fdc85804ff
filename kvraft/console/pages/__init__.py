"""The console's pages and actions, one module per topic.

    nodes      cluster overview, node status and membership
    cells      cells, shards and moves
    queues     device queues and their messages
    users      a user's devices, notifications, conversations, media and suspension
    keys       keys and values
    leases     leases with their keys and sessions
    rights     principals, roles and permissions
    audit      the audit log
    backups    backup history and download
    tasks      progress of background tasks

The import order determines the menu order.
"""

# ruff: noqa: I001

from kvraft.console.pages import nodes, cells, queues, users, keys, leases, rights, audit, backups, tasks

__all__ = ["audit", "backups", "cells", "keys", "leases", "nodes", "queues", "rights", "tasks", "users"]
