"""The steps of an upgrade, on real nodes."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Iterable
from pathlib import Path

from kvraft.machine import features
from kvraft.process import exit_codes
from tests.cluster.support.harness import PATIENCE_S, Cluster, eventually, tls_flags
from tests.compat.releases import CURRENT, Tree
from tests.unit.cli.served import run_at


async def kvctl(cluster: Cluster, *words: str | Path, exit_code: int = 0) -> str:
    """Runs today's kvctl as the administrator, and returns its output."""
    flags = [f"--timeout={PATIENCE_S}", *tls_flags(cluster.auth and cluster.auth.admin_tls)]
    result = await asyncio.to_thread(run_at, cluster.endpoints, *map(str, words), *flags)
    assert result.exit_code == exit_code, result.output
    return result.output


def select(cluster: Cluster, tree: Tree, *node_ids: int) -> None:
    """Sets the version with which some or all nodes start next."""
    for node_id in node_ids or cluster.node_ids:
        cluster.variables[node_id] = {} if tree == CURRENT else tree.environment


async def stop(cluster: Cluster, node_id: int, number: signal.Signals = signal.SIGTERM) -> None:
    cluster.signal(node_id, number)
    assert await cluster.ended(node_id) in (exit_codes.OK, -signal.SIGKILL)


async def install(
    cluster: Cluster, node_id: int, tree: Tree = CURRENT, number: signal.Signals = signal.SIGTERM
) -> None:
    """Restarts one node with a version, and waits until all members know that."""

    async def is_known() -> bool:
        statuses = await cluster.statuses()
        versions = {each.version for status in statuses for each in status.members if each.id == node_id}
        return len(statuses) == len(cluster.members) and versions == {tree.version}

    await stop(cluster, node_id, number)
    select(cluster, tree, node_id)
    cluster.start(node_id)
    await eventually(is_known, f"node {node_id} runs {tree.version}")


async def install_with_downtime(*cells: Cluster) -> None:
    """Stops all nodes, and starts them with this version. The first of each cell is killed, so it has
    entries to replay."""
    for cluster in cells:
        for node_id in cluster.node_ids:
            await stop(cluster, node_id, signal.SIGKILL if node_id == 1 else signal.SIGTERM)
    for cluster in cells:
        select(cluster, CURRENT)
        for node_id in cluster.node_ids:
            cluster.start(node_id)
    for cluster in cells:
        await cluster.leader()


async def at_level(cells: Iterable[Cluster], level: int) -> None:
    """Waits until every node has a feature level."""
    for cluster in cells:

        async def is_reached(cluster: Cluster = cluster) -> bool:
            return [each.feature_level for each in await cluster.statuses()] == [level] * len(cluster.members)

        await eventually(is_reached, f"{cluster.directory.name} is at feature level {level}")


async def finalize(*cells: Cluster) -> None:
    """Runs the command once, because an operator must not have to repeat it. All nodes must be started."""
    await kvctl(cells[0], "upgrade", "finalize")
    await at_level(cells, features.LATEST)


async def finalize_unless_served(*cells: Cluster) -> None:
    """Finalizes a cluster only if it would not serve otherwise."""
    levels = [(await each.status(await each.leader())).feature_level for each in cells]
    if min(levels) < features.SERVED:
        await finalize(*cells)
