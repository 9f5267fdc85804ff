"""Whether a node should receive client traffic, by its health (`kvraft.node.health.progress`). Unlike
liveness, a restart fixes none of these checks."""

from __future__ import annotations

from kvraft.node.node import Node
from kvraft.node.protocols import levels
from kvraft.raft.types import Fault


def checks(node: Node) -> dict[str, bool]:
    """Returns the result of each check of `/readyz`."""
    health = node.replica.health
    has_leader = node.leader_id is not None or health.has_caught_up
    return {
        "leader": has_leader and health.fault is not Fault.LEADER_UNREACHABLE,
        "disk": health.fault is not Fault.DISK_STALLED,
        "member": node.node_id in node.replica.raft.configuration.voters,
        "state": node.refusal is None,
        "cell": node.cells.identity.refusal is None,
        "feature-level": levels.is_served(node.feature_level),
        "caught-up": health.has_caught_up and health.fault is not Fault.BEHIND,
        "not-stopping": not node.is_stopping,
    }


def is_serving(node: Node) -> bool:
    """Returns the status of the gRPC health service. It accepts learners, because they serve reads."""
    return all((checks(node) | {"member": True}).values())
