"""CellService: the shard map and its changes, through any node of any cell."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Sequence

from kvraft.api.addresses import parse_address
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import CELL_ID_MAX, MOVE_SHARDS_MAX, REGION_RULE, SHARDS, is_region
from kvraft.internal.v1.cell_pb2 import CellCommand, MapCommand
from kvraft.internal.v1.cell_peer_pb2 import DescribeResponse
from kvraft.machine import shards
from kvraft.machine.cells import commands, directory
from kvraft.node.cells import holds, host
from kvraft.node.cells.cells import Cells
from kvraft.node.cells.replicator import auth_copy
from kvraft.node.cells.retry import Retries
from kvraft.node.serving import Serving
from kvraft.rpc.cells import rejoins, upgrades
from kvraft.rpc.cells.proxy import Proxy
from kvraft.rpc.cells.tunneled import is_tunneled
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.rules import cell_error, check_most, check_not_empty, invalid
from kvraft.rpc.core.token_clock import wall_clock_ms
from kvraft.rpc.validation.edit_checks import check_duration
from kvraft.v1 import cell_pb2, common_pb2

HOLD_S_MAX = 60
_SECRET_BYTES = 32
_HELD_RETRIES, _HELD_RETRY_S = 8, 0.25
_GET_USAGE = cell_pb2.DESCRIPTOR.services_by_name["CellService"].methods_by_name["GetShardUsage"]


class CellServicer:
    """Serves the cell operations of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self._node = node
        self._headers = headers

    def _header(self) -> common_pb2.ResponseHeader:
        return self._headers.at(self._node.revision)

    async def GetShardMap(
        self, request: cell_pb2.GetShardMapRequest, _context: Context
    ) -> cell_pb2.GetShardMapResponse:
        cells = self._node.cells
        if (refusal := cells.identity.refusal) is not None:
            raise refusal  # clients and gateways would trust its outdated map
        shard_map = await self._current_map() if request.linearizable else cells.shard_map()
        return cell_pb2.GetShardMapResponse(header=self._header(), shard_map=shard_map, cell_id=cells.cell_id)

    async def ListCells(
        self, _request: cell_pb2.ListCellsRequest, _context: Context
    ) -> cell_pb2.ListCellsResponse:
        cells = self._node.cells
        if cells.node_refusal is not None and not cells.has_stopped and self._node.leader_id is not None:
            raise cells.node_refusal  # only this node is unhealthy, not its cell
        await cells.optional(0, self._current_map)  # the other cells are worth listing while cell 0 is down
        shard_map = cells.shard_map()
        owners = list(shard_map.owners) or [0] * SHARDS

        async def status_of(cell: cell_pb2.Cell) -> cell_pb2.CellStatus:
            try:
                status = (await cells.examine(cell.cell_id)).status
            except RequestError as error:
                is_foreign = error.reason is Reason.CELL_CHANGE_REFUSED
                status = cell_pb2.CellStatus(cell=cell, error=str(error), mismatched=is_foreign)
            if cell.cell_id == cells.cell_id and not (status.error or self._node.leads):
                # A follower that started after the last write has not counted the time since.
                status.time.FromMilliseconds(max(status.time.ToMilliseconds(), wall_clock_ms()))
            status.cell.incarnation = cell.incarnation
            status.cell.state, status.shard_count = cell.state, owners.count(cell.cell_id)
            status.cell.region = cell.region
            return status

        listed = directory.live_cells(shard_map) or [cell_pb2.Cell(state=cell_pb2.CELL_STATE_OPEN)]
        return cell_pb2.ListCellsResponse(
            header=self._header(), cells=await asyncio.gather(*map(status_of, listed))
        )

    async def AddCell(self, request: cell_pb2.AddCellRequest, _context: Context) -> cell_pb2.AddCellResponse:
        """Adds a cell or updates its addresses. Each step is idempotent, so a failed call can be repeated."""
        cells, cell_id = self._node.cells, request.cell_id
        _check_new_cell(request)
        known = directory.find_cell(await self._current_map(), cell_id)
        if known is not None and known.state == cell_pb2.CELL_STATE_REMOVED:
            raise cell_error(f"cell {cell_id} was removed, and its ID cannot be used again")
        if cell_id == cells.cell_id:
            raise cell_error(f"this node belongs to cell {cell_id}; send the request to cell 0")
        cells.links.introduce(cell_id, request.peer_addresses)
        try:
            cell = await self._join(cell_id, is_known=known is not None)
            shard_map = await self._change(MapCommand(put_cell=cell))
        except RequestError:
            # Restores the previous addresses, so that a mistyped one does not stay in use.
            cells.links.introduce(
                cell_id, [] if known is None else [each.peer_address for each in known.members]
            )
            raise
        await host.apply(cells, cell_id, CellCommand(copy_map=shard_map))
        return cell_pb2.AddCellResponse(header=self._header(), shard_map=shard_map)

    async def _join(self, cell_id: int, *, is_known: bool) -> cell_pb2.Cell:
        """Makes this cluster sharded and the other Raft group its cell, if they are not yet."""
        cells = self._node.cells
        described = await _describe_new(cells, cell_id)
        if is_known and not described.joined:
            raise cell_error(
                f"these nodes do not hold the data of cell {cell_id}; restore it, or use a new ID"
            )
        if described.status.mismatched:
            raise cell_error(described.status.error)
        upgrades.check_new_cell(cell_id, described, (await cells.describe(0)).feature_level)
        if not cells.is_sharded:
            own = (await cells.describe(0)).cell
            founding = CellCommand(join={"secret": secrets.token_bytes(_SECRET_BYTES)})
            await host.apply(cells, 0, founding, CellCommand(change_map={"put_cell": own}))
        if not described.joined:
            row = shards.cell(self._node.state)
            assert row is not None, "the cluster has just become sharded"
            row.cell_id = cell_id
            await self._node.fresh()
            await cells.refresh_auth()
            shard_map = await host.read_map(cells)
            copied = auth_copy(self._node.state), CellCommand(copy_map=shard_map)
            await host.apply(cells, cell_id, CellCommand(join=row), *copied)
        return described.status.cell

    async def RejoinCell(
        self, request: cell_pb2.RejoinCellRequest, _context: Context
    ) -> cell_pb2.RejoinCellResponse:
        if request.peer_addresses:
            _check_addresses(request.peer_addresses)
        incarnation = await rejoins.approve(self._node.cells, request)
        return cell_pb2.RejoinCellResponse(header=self._header(), incarnation=incarnation)

    async def GetCellRestore(
        self, request: cell_pb2.GetCellRestoreRequest, _context: Context
    ) -> cell_pb2.GetCellRestoreResponse:
        restore = await rejoins.report(self._node.cells, request.cell_id)
        return cell_pb2.GetCellRestoreResponse(header=self._header(), restore=restore)

    async def DrainCell(
        self, request: cell_pb2.DrainCellRequest, _context: Context
    ) -> cell_pb2.DrainCellResponse:
        state = cell_pb2.CELL_STATE_OPEN if request.undo else cell_pb2.CELL_STATE_DRAINING
        shard_map = await self._change(MapCommand(set_state={"cell_id": request.cell_id, "state": state}))
        return cell_pb2.DrainCellResponse(header=self._header(), shard_map=shard_map)

    async def RemoveCell(
        self, request: cell_pb2.RemoveCellRequest, _context: Context
    ) -> cell_pb2.RemoveCellResponse:
        removed = {"cell_id": request.cell_id, "state": cell_pb2.CELL_STATE_REMOVED}
        shard_map = await self._change(MapCommand(set_state=removed))
        return cell_pb2.RemoveCellResponse(header=self._header(), shard_map=shard_map)

    async def MoveShards(
        self, request: cell_pb2.MoveShardsRequest, _context: Context
    ) -> cell_pb2.MoveShardsResponse:
        request.shard_count = request.shard_count or 1
        check_most("shard_count", request.shard_count, MOVE_SHARDS_MAX)
        check_most("first_shard", request.first_shard, SHARDS - request.shard_count)
        # The request is stored in the log, where a later version would act on fields that this one does not
        # know.
        request.DiscardUnknownFields()
        await upgrades.check_destination(self._node.cells, self._node.cells.shard_map(), request.destination)
        shard_map = await self._begin_move(request)
        return cell_pb2.MoveShardsResponse(header=self._header(), shard_map=shard_map)

    async def AbortMove(
        self, request: cell_pb2.AbortMoveRequest, _context: Context
    ) -> cell_pb2.AbortMoveResponse:
        check_most("shard", request.shard, SHARDS - 1)
        shard_map = await self._change(MapCommand(abort=request.shard))
        return cell_pb2.AbortMoveResponse(header=self._header(), shard_map=shard_map)

    async def HoldCells(
        self, request: cell_pb2.HoldCellsRequest, _context: Context
    ) -> cell_pb2.HoldCellsResponse:
        """Pauses the channels between cells for a backup, or releases them if the duration is 0."""
        check_duration("duration", request.duration, 0, HOLD_S_MAX)
        if not request.hold_id:
            raise invalid("hold_id", "must not be 0")
        cells, duration_ms = self._node.cells, request.duration.ToMilliseconds()
        shard_map, held = await self._current_map(), True
        if duration_ms:
            shard_map = await holds.hold(cells, request.hold_id, duration_ms)
        else:
            held = await holds.release(cells, shard_map, request.hold_id)
        return cell_pb2.HoldCellsResponse(header=self._header(), shard_map=shard_map, held=held)

    async def LabelCell(
        self, request: cell_pb2.LabelCellRequest, _context: Context
    ) -> cell_pb2.LabelCellResponse:
        _check_region(request.region)
        label = cell_pb2.Cell(cell_id=request.cell_id, region=request.region)
        shard_map = await self._change(MapCommand(label_cell=label))
        return cell_pb2.LabelCellResponse(header=self._header(), shard_map=shard_map)

    async def LabelShards(
        self, request: cell_pb2.LabelShardsRequest, _context: Context
    ) -> cell_pb2.LabelShardsResponse:
        count = request.shard_count or 1
        check_most("shard_count", count, SHARDS)
        check_most("first_shard", request.first_shard, SHARDS - count)
        _check_region(request.region)
        label = MapCommand.ShardLabel(
            first_shard=request.first_shard, shard_count=count, region=request.region
        )
        shard_map = await self._change(MapCommand(label_shards=label))
        return cell_pb2.LabelShardsResponse(header=self._header(), shard_map=shard_map)

    async def GetShardUsage(
        self, request: cell_pb2.GetShardUsageRequest, _context: Context
    ) -> cell_pb2.GetShardUsageResponse:
        """Returns a cell's shard usage, and forwards the call if it is another cell. An unknown cell may be
        new, so the map is refreshed before it is refused."""
        cells = self._node.cells
        if request.cell_id == cells.cell_id:
            response = await cells.usage.report()
            response.header.CopyFrom(self._header())
            return response

        def is_known() -> bool:
            return any(each.cell_id == request.cell_id for each in directory.live_cells(cells.shard_map()))

        if not is_known():
            await cells.refresh_map()
        if is_tunneled() or not is_known():
            raise cell_error(f"there is no cell {request.cell_id}")
        return await Retries(cells).run(lambda: self._usage_of_other_cell(request))

    async def _usage_of_other_cell(
        self, request: cell_pb2.GetShardUsageRequest
    ) -> cell_pb2.GetShardUsageResponse:
        async with Proxy(self._node, self._headers).open(request.cell_id, _GET_USAGE, request) as forwarded:
            responses: list[cell_pb2.GetShardUsageResponse] = [each async for each in forwarded.responses()]
        return responses[0]

    async def _begin_move(self, request: cell_pb2.MoveShardsRequest) -> cell_pb2.ShardMap:
        """Queues a move. It retries while a backup holds the cells, which may briefly happen between two
        moves of a plan."""
        for _ in range(_HELD_RETRIES):
            try:
                return await self._change(MapCommand(begin=request))
            except RequestError as error:
                if commands.HELD not in str(error):
                    raise
            await asyncio.sleep(_HELD_RETRY_S)
        return await self._change(MapCommand(begin=request))

    async def _change(self, change: MapCommand) -> cell_pb2.ShardMap:
        """Applies a change to the shard map in cell 0, and returns the new map."""
        await host.apply(self._node.cells, 0, CellCommand(change_map=change))
        return await self._current_map()

    async def _current_map(self) -> cell_pb2.ShardMap:
        """Returns the latest shard map. A node that seems unsharded catches up first, because it may be
        lagging."""
        cells = self._node.cells
        if not cells.is_sharded:
            await self._node.fresh()
        if cells.is_sharded:
            cells.learn(await host.read_map(cells))
        return cells.shard_map()


async def _describe_new(cells: Cells, cell_id: int) -> DescribeResponse:
    try:
        return await cells.links.describe(cell_id)
    except RequestError as error:
        if error.reason is not Reason.NO_LEADER:
            raise
        raise RequestError.of(
            Reason.NO_LEADER,
            f"cell {cell_id} has no leader at these addresses, which must be those of its peer ports",
        ) from None


def _check_new_cell(request: cell_pb2.AddCellRequest) -> None:
    if not 1 <= request.cell_id <= CELL_ID_MAX:
        raise invalid("cell_id", f"is {request.cell_id}; 1 to {CELL_ID_MAX:,} are allowed")
    _check_addresses(request.peer_addresses)


def _check_addresses(peer_addresses: Sequence[str]) -> None:
    check_not_empty("peer_addresses", peer_addresses)
    for position, address in enumerate(peer_addresses):
        try:
            parse_address(address)
        except ValueError as error:
            raise invalid(f"peer_addresses[{position}]", str(error)) from None


def _check_region(region: str) -> None:
    if region and not is_region(region):
        raise invalid("region", f"must have {REGION_RULE}")
