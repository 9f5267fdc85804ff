"""Whether a node should receive client traffic. Unlike liveness, a restart fixes none of these checks.

A follower's commit index never exceeds its own log, so it does not show how far behind the node is. A
linearizable read does: it completes once the node has applied the leader's commit index.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping

from kvraft.api.errors import RequestError
from kvraft.node.node import Node

CATCH_UP_TIMEOUT_S = 2.0


async def checks(node: Node) -> Mapping[str, bool]:
    """Returns the result of each check of `/readyz`."""
    is_caught_up = node.leader_id is not None and await _can_read(node)
    return {
        "leader": node.leader_id is not None,
        "member": node.node_id in node.replica.raft.configuration.voters,
        "state": node.refusal is None,
        "cell": node.cells.identity.refusal is None,
        "caught-up": is_caught_up,
        "not-stopping": not node.is_stopping,
    }


async def _can_read(node: Node) -> bool:
    try:
        async with asyncio.timeout(CATCH_UP_TIMEOUT_S):
            await node.fresh()
    except (RequestError, TimeoutError):
        return False
    return True


class ServingStatus:
    """The status of the gRPC health service. After a start or a period without a leader, the node must catch
    up before it is SERVING."""

    def __init__(self, node: Node, on_caught_up: Callable[[], None]) -> None:
        self._node = node
        self._on_caught_up = on_caught_up
        self._is_caught_up = False
        self._is_reading = False

    def poll(self) -> bool:
        """Returns whether the node is serving, without waiting."""
        node = self._node
        if node.replica.raft.leader_id is None or node.refusal is not None:
            self._is_caught_up = False
        elif not self._is_caught_up and not self._is_reading:
            self._is_reading = True
            node.replica.read(now_ms=node.now_ms(), on_fresh=self._on_read)
            node.wake()
        return self._is_caught_up and node.cells.identity.refusal is None

    def _on_read(self, error: RequestError | None) -> None:
        self._is_reading = False
        if error is None:
            self._is_caught_up = True
            self._on_caught_up()
