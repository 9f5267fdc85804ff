"""A sharded cluster as kvctl sees it, behind one address. Each queued move ends when the map is next read."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import grpc

from kvraft.api.shards import SHARDS
from kvraft.machine import features
from kvraft.v1 import (
    admin_pb2,
    admin_pb2_grpc,
    cell_pb2,
    cell_pb2_grpc,
    cluster_pb2,
    cluster_pb2_grpc,
    pipeline_pb2_grpc,
)
from tests.support.fakes.kv_server import Failure, _abort


class FakeCells(
    cell_pb2_grpc.CellServiceServicer,
    cluster_pb2_grpc.ClusterServiceServicer,
    admin_pb2_grpc.AdminServiceServicer,
    pipeline_pb2_grpc.PipelineServiceServicer,
):
    """It accepts every change; the rules of the real map are tested with real nodes."""

    def __init__(self) -> None:
        self.endpoints = ""
        self.map = cell_pb2.ShardMap()
        self.failing: set[int] = set()
        """A move that begins with such a shard is restarted instead of ending."""
        self.aborted: set[int] = set()
        """A move that begins with such a shard is aborted."""
        self.alarms: list[cluster_pb2.Alarm] = []
        self.status: dict[str, Any] = {}
        """Further fields of the node's status."""
        self.levels: dict[int, int] = {}
        """The feature level by cell, where it is not the latest."""
        self.unreachable: set[int] = set()
        self.loses_leader_at_move = False
        self.usage: dict[int, tuple[int, float]] = {}
        """The size and the command rate by shard."""
        self.period_s, self.available_bytes, self.is_counting = 300, 1 << 30, False
        self.audit: list[admin_pb2.AuditEntry] = []

    def GetShardMap(self, *_: Any) -> Any:
        for move in list(self.map.moves):
            if move.first_shard in self.failing:
                move.retries += 1
                continue
            if move.first_shard not in self.aborted:
                for shard in range(move.first_shard, move.first_shard + move.shard_count):
                    self.map.owners[shard] = move.destination
            self.map.moves.remove(move)
        return cell_pb2.GetShardMapResponse(shard_map=self.map)

    def ListCells(self, *_: Any) -> Any:
        response = cell_pb2.ListCellsResponse()
        for cell in self.map.cells or [cell_pb2.Cell(state=cell_pb2.CELL_STATE_OPEN)]:
            if cell.state != cell_pb2.CELL_STATE_REMOVED:
                count = list(self.map.owners).count(cell.cell_id) if self.map.owners else SHARDS
                level = self.levels.get(cell.cell_id, features.LATEST)
                status = response.cells.add(
                    cell=cell, shard_count=count, leader_id=1, revision=7, feature_level=level
                )
                status.error = "no leader" if cell.cell_id in self.unreachable else ""
                for move in self.map.moves:
                    if move.destination == cell.cell_id:
                        status.moves.add(
                            move_id=move.move_id, phase=cell_pb2.MOVE_PHASE_RECEIVING, rows=1_200
                        )
        return response

    def AddCell(self, request: Any, _: Any) -> Any:
        if not self.map.cells:
            self.map.owners.extend([0] * SHARDS)
            self._add(0, "10.0.0.1:7002")
        if request.cell_id >= len(self.map.cells):
            self._add(request.cell_id, request.peer_addresses[0])
        return cell_pb2.AddCellResponse(shard_map=self.map)

    def _add(self, cell_id: int, peer_address: str) -> None:
        self.map.version += 1
        cell = self.map.cells.add(cell_id=cell_id, state=cell_pb2.CELL_STATE_OPEN)
        cell.members.add(node_id=1, client_address=self.endpoints, peer_address=peer_address)

    def DrainCell(self, request: Any, _: Any) -> Any:
        state = cell_pb2.CELL_STATE_OPEN if request.undo else cell_pb2.CELL_STATE_DRAINING
        self.map.cells[request.cell_id].state = state
        return cell_pb2.DrainCellResponse(shard_map=self.map)

    def RemoveCell(self, request: Any, _: Any) -> Any:
        self.map.cells[request.cell_id].state = cell_pb2.CELL_STATE_REMOVED
        return cell_pb2.RemoveCellResponse(shard_map=self.map)

    def MoveShards(self, request: Any, context: Any) -> Any:
        if self.loses_leader_at_move:
            _abort(context, Failure(code=grpc.StatusCode.UNAVAILABLE, reason="NO_LEADER"))
        self.map.version += 1
        self.map.moves.add(
            move_id=self.map.version,
            first_shard=request.first_shard,
            shard_count=request.shard_count,
            source=self.map.owners[request.first_shard],
            destination=request.destination,
        )
        return cell_pb2.MoveShardsResponse(shard_map=self.map)

    def AbortMove(self, request: Any, _: Any) -> Any:
        for move in list(self.map.moves):
            if 0 <= request.shard - move.first_shard < move.shard_count:
                self.map.moves.remove(move)
        return cell_pb2.AbortMoveResponse(shard_map=self.map)

    def LabelCell(self, request: Any, _: Any) -> Any:
        self.map.cells[request.cell_id].region = request.region
        return cell_pb2.LabelCellResponse(shard_map=self.map)

    def LabelShards(self, request: Any, _: Any) -> Any:
        """Ranges must be labeled once each, in ascending order."""
        self.map.regions.add(
            first_shard=request.first_shard, shard_count=request.shard_count, region=request.region
        )
        return cell_pb2.LabelShardsResponse(shard_map=self.map)

    def GetShardUsage(self, request: Any, _: Any) -> Any:
        response = cell_pb2.GetShardUsageResponse(
            available_bytes=self.available_bytes, is_counting=self.is_counting
        )
        for shard, owner in enumerate(self.map.owners):
            if owner == request.cell_id:
                size_bytes, rate = self.usage.get(shard, (0, 0))
                usage = response.shards.add(shard=shard, size_bytes=size_bytes, commands_per_second=rate)
                usage.period.FromSeconds(self.period_s)
        return response

    def Status(self, *_: Any) -> Any:
        return cluster_pb2.StatusResponse(alarms=self.alarms, **self.status)

    def Pipeline(self, _: Any, context: Any) -> Any:
        """The caller is an operator, who may not read keys."""
        if 0 in self.unreachable:
            _abort(context, Failure(code=grpc.StatusCode.UNAVAILABLE, reason="NO_LEADER"))
        _abort(context, Failure(code=grpc.StatusCode.PERMISSION_DENIED, reason="FORBIDDEN"))

    def ListAuditEntries(self, *_: Any) -> Any:
        return admin_pb2.ListAuditEntriesResponse(entries=self.audit)


@contextmanager
def fake_cells() -> Iterator[FakeCells]:
    """Serves on a free port of the loopback."""
    cells = FakeCells()
    with ThreadPoolExecutor(1) as threads:
        server = grpc.server(threads)
        cell_pb2_grpc.add_CellServiceServicer_to_server(cells, server)
        cluster_pb2_grpc.add_ClusterServiceServicer_to_server(cells, server)
        admin_pb2_grpc.add_AdminServiceServicer_to_server(cells, server)
        pipeline_pb2_grpc.add_PipelineServiceServicer_to_server(cells, server)
        cells.endpoints = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        try:
            yield cells
        finally:
            server.stop(None).wait()
