"""Joins the cells of a local cluster and spreads the shards over them."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterator, Mapping, Sequence

from kvraft.api.addresses import MemberAddresses
from kvraft.api.shards import MOVE_SHARDS_MAX, SHARDS
from kvraft.client import CellState, DeadlineExceeded, ShardMap, SyncClient
from kvraft.local.child_nodes import loopback_members
from kvraft.tls.files import TlsFiles

Members = Mapping[int, MemberAddresses]
_POLL_S = 0.02


def loopback_cells(cells: int, nodes: int, base_port: int | None = None) -> list[dict[int, MemberAddresses]]:
    """Returns the members of each cell. Node IDs and ports continue from one cell to the next."""
    members = iter(loopback_members(cells * nodes, base_port).items())
    return [dict(itertools.islice(members, nodes)) for _ in range(cells)]


def endpoints_of(members: Members) -> str:
    """Returns the `endpoints` argument of a client."""
    return ",".join(member.client_address for member in members.values())


def even_moves(owners: Sequence[int], cell_ids: Sequence[int]) -> Iterator[tuple[int, int, int]]:
    """Yields the first shard, count and destination of the moves that give each cell one equal range."""
    routes = ((owner, cell_ids[shard * len(cell_ids) // SHARDS]) for shard, owner in enumerate(owners))
    end = 0
    for (source, destination), run in itertools.groupby(routes):
        start, end = end, end + len(list(run))
        if source != destination:
            for first in range(start, end, MOVE_SHARDS_MAX):
                yield first, min(MOVE_SHARDS_MAX, end - first), destination


def join_cells(cells: Sequence[Members], tls: TlsFiles | None, *, timeout_s: float) -> ShardMap:
    """Adds the cells to cell 0, and spreads the shards evenly if an open cell has none. Idempotent.
    It first waits until each has a feature level. `timeout_s` applies to each step. Raises KvraftError."""
    for members in cells:
        await_nodes(members, tls, timeout_s, lambda node: node.cluster.status().feature_level > 0)
    with SyncClient(endpoints_of(cells[0]), tls=tls, timeout_s=timeout_s) as client:
        removed = {cell.cell_id for cell in client.cells.shard_map().cells if cell.state is CellState.REMOVED}
        live = {cell_id: members for cell_id, members in enumerate(cells) if cell_id not in removed}
        for cell_id, members in list(live.items())[1:]:
            client.cells.add(cell_id, [member.peer_address for member in members.values()])
        shard_map = client.cells.wait_for_moves(timeout_s)
        open_ids = [cell.cell_id for cell in shard_map.cells if cell.state is CellState.OPEN]
        if not set(open_ids) <= set(shard_map.owners):
            for first, count, destination in even_moves(shard_map.owners, open_ids):
                client.cells.move(first, destination, count)
            shard_map = client.cells.wait_for_moves(timeout_s)

    def has_map(node: SyncClient) -> bool:
        return node.cells.shard_map(linearizable=False).version >= shard_map.version

    for members in live.values():
        await_nodes(members, tls, timeout_s, has_map)
    return shard_map


def await_nodes(
    members: Members, tls: TlsFiles | None, timeout_s: float, is_ready: Callable[[SyncClient], bool]
) -> None:
    """Waits until `is_ready` holds for a client of each member. Raises KvraftError."""
    deadline = time.monotonic() + timeout_s
    for node_id, member in members.items():
        with SyncClient(member.client_address, tls=tls, timeout_s=timeout_s) as node:
            while not is_ready(node):
                if time.monotonic() > deadline:
                    raise DeadlineExceeded(f"node {node_id} is not ready", reason="DEADLINE_EXCEEDED")
                time.sleep(_POLL_S)
