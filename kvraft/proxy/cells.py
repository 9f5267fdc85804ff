"""Finds the nodes of the cell that owns a user or group.

Every node serves every request, so this only saves a hop. No request waits for the shard map: until a cell
has passed a probe, its requests go to the configured endpoints. The gateway has no permissions, so a refresh
uses the token of the request that triggers it.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Sequence

from kvraft.api.authorization import FIND_LEADER_HEADER
from kvraft.client.errors import KvraftError, Unauthenticated
from kvraft.client.shard_map import Cell, ShardMap
from kvraft.client.wire.cell_route import fetch_map
from kvraft.client.wire.token import Headers
from kvraft.proxy.routing import Nodes
from kvraft.tls.files import TlsFiles
from kvraft.v1 import cell_pb2

REFRESH_S = 3.0
UNSHARDED_REFRESH_S = 10.0
RETRY_S = 0.2
"""After a token was refused; the next caller's may be valid."""


class CellDirectory:
    """The gateway's copy of the shard map, and its connections to each cell."""

    def __init__(self, configured: Nodes, tls: TlsFiles | None, is_allowed: Callable[[str], bool]) -> None:
        """`is_allowed` decides whether an address from the map may receive tokens."""
        self._configured = configured
        self._tls = tls
        self._is_allowed = is_allowed
        self._map = ShardMap()
        self._direct: dict[int, Nodes] = {}
        """The cells that passed their last probe."""
        self._known: dict[tuple[str, ...], Nodes] = {}
        """By addresses. Replaced entries stay open for their streams."""
        self._due_s = -math.inf
        self._refresh: asyncio.Task[None] | None = None

    @property
    def is_idle(self) -> bool:
        """Whether `nodes_of` would only return the configured endpoints."""
        return not self._direct and time.monotonic() < self._due_s

    def nodes_of(self, owner_id: str, headers: Headers) -> Nodes:
        """Returns the nodes for a user or group, and refreshes the map in the background if that is due."""
        if time.monotonic() >= self._due_s:
            self._due_s = math.inf
            self._refresh = asyncio.create_task(self._run_refresh((*headers, (FIND_LEADER_HEADER, "1"))))
        return self._direct.get(self._map.cell_of(owner_id), self._configured)

    async def close(self) -> None:
        """Closes the connections to the cells."""
        if self._refresh is not None:
            self._refresh.cancel()
            await asyncio.wait((self._refresh,))
        self._due_s = math.inf
        for nodes in self._known.values():
            await nodes.close()

    async def _run_refresh(self, headers: Headers) -> None:
        interval_s = RETRY_S
        try:
            response = await self._fetch(headers)
            if isinstance(response, Unauthenticated):
                return
            if response is not None and response.shard_map.owners:
                self._map = ShardMap.of(response.shard_map)
            cells = [cell for cell in self._map.live_cells if cell.cell_id in self._map.owners]
            found = await asyncio.gather(*(self._probe(cell, headers) for cell in cells))
            self._direct = {cell.cell_id: nodes for cell, nodes in zip(cells, found, strict=True) if nodes}
            interval_s = REFRESH_S if self._map.is_sharded else UNSHARDED_REFRESH_S
        finally:
            self._due_s = time.monotonic() + interval_s

    async def _fetch(self, headers: Headers) -> cell_pb2.GetShardMapResponse | Unauthenticated | None:
        for endpoint in self._configured.current.endpoints:
            response = await fetch_map(self._configured.calls.endpoint(endpoint.address, headers))
            if isinstance(response, cell_pb2.GetShardMapResponse | Unauthenticated):
                return response
        return None

    async def _probe(self, cell: Cell, headers: Headers) -> Nodes | None:
        """Returns the nodes of a cell, if they are reachable, have a leader and belong to this cluster."""
        addresses = cell.endpoints
        if not addresses or not all(map(self._is_allowed, addresses)):
            return None
        if set(addresses) == set(self._configured.calls.addresses):
            return None
        if addresses not in self._known:
            self._known[addresses] = Nodes(",".join(addresses), self._tls, self._configured.calls.timeout_s)
        nodes = self._known[addresses]
        responses = await asyncio.gather(
            *(fetch_map(nodes.calls.endpoint(each, headers)) for each in addresses)
        )
        reached = [each for each in responses if not isinstance(each, KvraftError)]
        is_this_cell = all(
            each.cell_id == cell.cell_id and _share_cell_0(ShardMap.of(each.shard_map).cells, self._map.cells)
            for each in reached
        )
        return nodes if is_this_cell and any(each.header.leader_id for each in reached) else None


def _share_cell_0(cells: Sequence[Cell], others: Sequence[Cell]) -> bool:
    return bool(cells) and not set(cells[0].endpoints).isdisjoint(others[0].endpoints)
