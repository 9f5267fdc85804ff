"""Feature levels across cells.

A cell sends the others commands, effects and rows of its own level. No level is therefore raised until every
member of every cell supports it. Cell 0 is raised first, so its level is the cluster's.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import DescribeResponse
from kvraft.machine.cells import directory
from kvraft.node.cells import host
from kvraft.node.cells.cells import Cells
from kvraft.node.cells.retry import Retries
from kvraft.node.membership.changes import CHECK_INTERVAL_MS
from kvraft.node.protocols import levels
from kvraft.node.serving import Serving
from kvraft.rpc.cells.proxy import Proxy
from kvraft.rpc.core.rules import cell_error
from kvraft.v1 import cell_pb2, cluster_pb2

RECORDING_S = 3 * CHECK_INTERVAL_MS / 1_000
"""Longer than a leader takes to record the version of one more member."""
_POLL_S = 0.1
_FINALIZE = cluster_pb2.DESCRIPTOR.services_by_name["ClusterService"].methods_by_name["FinalizeUpgrade"]


async def settled_plan(
    node: Serving, *, is_cluster_wide: bool, is_dry_run: bool
) -> tuple[dict[int, int], int]:
    """Returns the level of each cell or only of this one, and the highest level that any member supports.
    Raises RequestError.

    A leader records the versions of its connected members one by one. An objection is therefore final only
    once it has stayed the same for `RECORDING_S`. After an upgrade with downtime a member may still be
    starting, so the caller then retries until its timeout. Each attempt costs an audit entry."""
    objection, final_s = "", 0.0
    while True:
        await node.fresh()
        try:
            if levels.next_level(node.members) < node.status().feature_level_max:
                # Otherwise the call would find nothing to do, and succeed at the old level.
                cause = "the leader has not recorded this node's version yet"
                raise RequestError.of(Reason.MEMBERS_CHANGING, cause)
            return await plan(node.cells) if is_cluster_wide and node.cells.is_sharded else _plan_own(node)
        except RequestError as error:
            if error.reason not in (Reason.MEMBER_TOO_OLD, Reason.MEMBERS_CHANGING):
                raise
            if str(error) != objection:
                objection, final_s = str(error), time.monotonic() + RECORDING_S + node.slack_s
            if time.monotonic() >= final_s:
                if is_dry_run or levels.is_served(node.members.level):
                    raise
                raise RequestError(Reason.MEMBERS_CHANGING, objection) from None
        await asyncio.sleep(_POLL_S)


def _plan_own(node: Serving) -> tuple[dict[int, int], int]:
    """Like `plan`, for this node's cell alone."""
    members = node.members
    level = levels.next_level(members)
    if level > members.level and (objection := levels.objection(members, level)) is not None:
        raise objection
    return {node.cells.cell_id: members.level}, level


async def plan(cells: Cells) -> tuple[dict[int, int], int]:
    """Returns each cell's level, cell 0 first, and the highest level that any member supports. Raises
    RequestError unless every cell responds and, if a cell is below that level, every member supports it."""
    with suppress(RequestError):  # cell 0 is described below, with a better error
        cells.learn(await host.read_map(cells))
    cell_ids = [cell.cell_id for cell in directory.live_cells(cells.shard_map())]
    described = await asyncio.gather(*(_describe(cells, each) for each in cell_ids), return_exceptions=True)
    found: dict[int, DescribeResponse] = {}
    for cell_id, each in zip(cell_ids, described, strict=True):
        if isinstance(each, BaseException):
            raise each
        found[cell_id] = each
    current = {cell_id: each.status.feature_level for cell_id, each in found.items()}
    supported = (member.feature_level_max for each in found.values() for member in each.members)
    level = max((*supported, *current.values()))
    outdated = [name for cell_id, each in found.items() for name in _outdated_members(cell_id, each, level)]
    if outdated and min(current.values()) < level:
        raise levels.too_old(level, outdated)
    return current, level


async def finalize_in(cells: Cells, proxy: Proxy, cell_id: int) -> None:
    """Raises the level of another cell, with the caller's credentials. Raises RequestError."""

    async def attempt() -> None:
        async with proxy.open(cell_id, _FINALIZE, cluster_pb2.FinalizeUpgradeRequest()) as forwarded:
            async for _ in forwarded.responses():
                pass

    await Retries(cells).run(attempt)


def check_new_cell(cell_id: int, described: DescribeResponse, level: int) -> None:
    """Raises RequestError unless a cell can be added to a cluster at `level`."""
    own = described.status.feature_level
    # A cell that an interrupted finalization has left behind can still be given new addresses.
    if own == level or (
        own < level and described.joined and not _outdated_members(cell_id, described, level)
    ):
        return
    remedy = (
        "upgrade every node of the cluster and run `kvctl upgrade finalize` first"
        if own > level
        else "start it with the version that the cluster runs, on empty data directories"
    )
    raise cell_error(f"cell {cell_id} is at feature level {own} and the cluster at {level}; {remedy}")


async def check_destination(cells: Cells, shard_map: cell_pb2.ShardMap, cell_id: int) -> None:
    """Raises RequestError if the destination of a move is known to be below the cluster's level. A move to
    a cell that is down is queued, and its source checks the level."""
    if not cell_id or all(cell.cell_id != cell_id for cell in directory.live_cells(shard_map)):
        return
    try:
        own, level = [(await cells.describe(each)).feature_level for each in (cell_id, 0)]
    except RequestError:
        return
    if own < level:
        raise cell_error(
            f"cell {cell_id} is at feature level {own} and the cluster at {level}; "
            "run `kvctl upgrade finalize` first"
        )


async def _describe(cells: Cells, cell_id: int) -> DescribeResponse:
    """Returns a cell's feature level and members. Raises RequestError if it is unavailable."""
    if cell_id == cells.cell_id:
        return await cells.endpoint.describe()
    try:
        return await cells.links.describe(cell_id)
    except RequestError as error:
        cause = f"cell {cell_id} must be available to confirm the versions of its nodes ({error.reason.name})"
        raise RequestError.of(Reason.NO_LEADER, cause) from None


def _outdated_members(cell_id: int, described: DescribeResponse, level: int) -> list[str]:
    """Names the members that do not support a level."""
    return [
        f"node {each.id} of cell {cell_id} ({levels.version_name(each.version)})"
        for each in described.members
        if not each.feature_level_min <= level <= each.feature_level_max
    ]
