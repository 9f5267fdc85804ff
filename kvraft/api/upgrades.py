"""Which clusters have a rolling upgrade, for the programs that operate them."""

from __future__ import annotations

SERVED_LEVEL = 8
"""The lowest feature level at which a node serves clients."""


def needs_downtime(level: int) -> str:
    """Returns why a cluster below `SERVED_LEVEL` cannot be upgraded one node at a time, and the procedure."""
    return (
        f"the cluster is at feature level {level}, and this version serves nothing below level "
        f"{SERVED_LEVEL}. Stop all nodes, copy their data directories, install this version, start all "
        "nodes and run `kvctl upgrade finalize` (docs/operating/upgrades.md#upgrade-with-downtime)"
    )
