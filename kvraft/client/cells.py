"""Management of a sharded cluster: its cells, and moves of shards between them."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import grpc.aio

from kvraft.api.shards import CELL_ID_MAX, MOVE_SHARDS_MAX, SHARDS
from kvraft.client.arguments import check_number, checked
from kvraft.client.cell_restore import CellRestore
from kvraft.client.errors import DeadlineExceeded, KvraftError
from kvraft.client.shard_map import CellStatus, CellUsage, HoldResult, ShardMap
from kvraft.client.wire.attempts import is_retried
from kvraft.client.wire.cell_map import SHARD_MAP
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import rpc
from kvraft.client.wire.status import UNIMPLEMENTED, error_of_attempt
from kvraft.v1 import cell_pb2

_GET_CELL_RESTORE = rpc(cell_pb2.GetCellRestoreResponse)
HOLD_S_MAX = 60
_POLL_S = 0.05


@checked
class Cells:
    """`client.cells`: cells and shard moves. Methods can raise KvraftError. An unsafe change raises
    FailedPrecondition (CELL_CHANGE_REFUSED) and changes nothing. Changes are idempotent and return the
    resulting map."""

    __slots__ = ("_failover",)

    def __init__(self, failover: Failover) -> None:
        self._failover = failover

    async def shard_map(self, *, linearizable: bool = True) -> ShardMap:
        """Returns the shard map from cell 0 or, unless `linearizable`, the responding node's copy. The map is
        empty if the cluster is not sharded, if its version has no sharding, or if the caller is an end user.
        """
        request = cell_pb2.GetShardMapRequest(linearizable=linearizable)
        attempts = self._failover.attempts()
        while True:
            endpoint = await attempts.next()
            try:
                return ShardMap.of((await endpoint.unary(SHARD_MAP, request, attempts.time_s)).shard_map)
            except grpc.aio.AioRpcError as status:
                error = error_of_attempt(status, SHARD_MAP, endpoint.address)
            if error.reason == UNIMPLEMENTED:  # one such node suffices: a sharded cluster has none
                return ShardMap()
            attempts.failed(error)

    async def list(self) -> tuple[CellStatus, ...]:
        """Returns the status of each cell, by ID. An unsharded cluster is listed as cell 0."""
        response = await self._failover.call(rpc(cell_pb2.ListCellsResponse), cell_pb2.ListCellsRequest())
        return tuple(map(CellStatus.of, response.cells))

    async def add(self, cell_id: int, peer_addresses: Sequence[str]) -> ShardMap:
        """Adds a running, empty cell, given the peer addresses of its nodes. The first call makes the cluster
        sharded, which cannot be undone. For an existing cell, it records new addresses."""
        check_number("cell_id", cell_id, 1, CELL_ID_MAX)
        request = cell_pb2.AddCellRequest(cell_id=cell_id, peer_addresses=peer_addresses)
        return ShardMap.of((await self._failover.call(rpc(cell_pb2.AddCellResponse), request)).shard_map)

    async def rejoin(
        self, cell_id: int, peer_addresses: Sequence[str] = (), *, allow_empty_shards: bool = False
    ) -> int:
        """Lets a cell that was restored or recovered alone rejoin the cluster, and returns its incarnation.
        The addresses default to those in the map. It does not wait: poll `last_restore`, and call it again if
        the cell keeps waiting. It is refused while the cell's earlier nodes are healthy and, unless
        `allow_empty_shards`, if the cell lacks a shard that it owns."""
        check_number("cell_id", cell_id, 0, CELL_ID_MAX)
        request = cell_pb2.RejoinCellRequest(
            cell_id=cell_id, peer_addresses=peer_addresses, allow_empty_shards=allow_empty_shards
        )
        return (await self._failover.call(rpc(cell_pb2.RejoinCellResponse), request)).incarnation

    async def last_restore(self, cell_id: int) -> CellRestore | None:
        """Returns the progress and the losses of a cell's last rejoin, or None if there was none."""
        check_number("cell_id", cell_id, 0, CELL_ID_MAX)
        response = await self._failover.call(
            _GET_CELL_RESTORE, cell_pb2.GetCellRestoreRequest(cell_id=cell_id)
        )
        return CellRestore.of(response.restore) if response.HasField("restore") else None

    async def drain(self, cell_id: int, undo: bool = False) -> ShardMap:
        """Marks a cell as draining, so that it receives no shards, or with `undo` as open. Moves nothing."""
        check_number("cell_id", cell_id, 0, CELL_ID_MAX)
        request = cell_pb2.DrainCellRequest(cell_id=cell_id, undo=undo)
        return ShardMap.of((await self._failover.call(rpc(cell_pb2.DrainCellResponse), request)).shard_map)

    async def remove(self, cell_id: int) -> ShardMap:
        """Removes a draining cell that owns no shards. Its ID can never be used again."""
        check_number("cell_id", cell_id, 0, CELL_ID_MAX)
        request = cell_pb2.RemoveCellRequest(cell_id=cell_id)
        return ShardMap.of((await self._failover.call(rpc(cell_pb2.RemoveCellResponse), request)).shard_map)

    async def move(
        self, first_shard: int, destination: int, count: int = 1, *, ignore_region: bool = False
    ) -> ShardMap:
        """Queues a move of 1 to 64 consecutive shards of one cell. See `wait_for_moves`. Shards that have a
        region move only to a cell of that region, unless `ignore_region`."""
        check_number("first_shard", first_shard, 0, SHARDS - 1)
        check_number("destination", destination, 0, CELL_ID_MAX)
        check_number("count", count, 1, min(MOVE_SHARDS_MAX, SHARDS - first_shard))
        request = cell_pb2.MoveShardsRequest(
            first_shard=first_shard, shard_count=count, destination=destination, ignore_region=ignore_region
        )
        return ShardMap.of((await self._failover.call(rpc(cell_pb2.MoveShardsResponse), request)).shard_map)

    async def abort(self, shard: int) -> ShardMap:
        """Cancels the move that includes a shard, unless it is committed."""
        check_number("shard", shard, 0, SHARDS - 1)
        request = cell_pb2.AbortMoveRequest(shard=shard)
        return ShardMap.of((await self._failover.call(rpc(cell_pb2.AbortMoveResponse), request)).shard_map)

    async def label(self, cell_id: int, region: str) -> ShardMap:
        """Sets the region of a cell; an empty string clears it. Moves nothing."""
        check_number("cell_id", cell_id, 0, CELL_ID_MAX)
        request = cell_pb2.LabelCellRequest(cell_id=cell_id, region=region)
        return ShardMap.of((await self._failover.call(rpc(cell_pb2.LabelCellResponse), request)).shard_map)

    async def label_shards(self, first_shard: int, count: int, region: str) -> ShardMap:
        """Sets the region of consecutive shards; an empty string clears it. Moves nothing."""
        check_number("first_shard", first_shard, 0, SHARDS - 1)
        check_number("count", count, 1, SHARDS - first_shard)
        request = cell_pb2.LabelShardsRequest(first_shard=first_shard, shard_count=count, region=region)
        return ShardMap.of((await self._failover.call(rpc(cell_pb2.LabelShardsResponse), request)).shard_map)

    async def usage(self, cell_id: int) -> CellUsage:
        """Returns the size and the recent command rate of each shard of a cell."""
        check_number("cell_id", cell_id, 0, CELL_ID_MAX)
        request = cell_pb2.GetShardUsageRequest(cell_id=cell_id)
        return CellUsage.of(cell_id, await self._failover.call(rpc(cell_pb2.GetShardUsageResponse), request))

    async def hold(self, hold_id: int, duration_s: float) -> HoldResult:
        """Pauses moves and cross-shard delivery in every cell for up to 60 s, or with a duration of 0 ends
        the pause. `hold_id` is any non-zero number. Backups that begin during the pause are consistent with
        each other if `held` is true when it is ended."""
        check_number("hold_id", hold_id, 1, 2**64 - 1)
        check_number("duration_s", duration_s, 0, HOLD_S_MAX)
        request = cell_pb2.HoldCellsRequest(hold_id=hold_id)
        request.duration.FromMilliseconds(max(1, round(duration_s * 1000)) if duration_s else 0)
        response = await self._failover.call(rpc(cell_pb2.HoldCellsResponse), request)
        return HoldResult(ShardMap.of(response.shard_map), response.held)

    async def wait_for_moves(self, timeout_s: float = 600.0) -> ShardMap:
        """Waits until no move is queued or running, and returns the map. It keeps waiting while cell 0 is
        unavailable. Raises DeadlineExceeded after `timeout_s`; the moves continue."""
        state = "cell 0 has not responded"
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    try:
                        shard_map = await self.shard_map()
                    except KvraftError as error:
                        if not is_retried(error):
                            raise
                    else:
                        if not shard_map.moves:
                            return shard_map
                        state = f"moves remaining: {len(shard_map.moves)}"
                    await asyncio.sleep(_POLL_S)
        except TimeoutError:
            raise DeadlineExceeded(
                f"Shard moves did not finish within {timeout_s:g} s ({state}) [DEADLINE_EXCEEDED]. "
                "See `kvctl shard status`.",
                reason="DEADLINE_EXCEEDED",
            ) from None
