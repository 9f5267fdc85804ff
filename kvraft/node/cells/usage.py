"""The size and load of a cell's shards, as one of its nodes measures them."""

from __future__ import annotations

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import SHARDS
from kvraft.machine import shards
from kvraft.node.cells.local_node import LocalNode
from kvraft.v1.cell_pb2 import GetShardUsageResponse

_DISK_BYTES_PER_BYTE = 2
"""Allows for pages that are half full, and for the indexes that come with a shard."""


class Usage:
    """Reports for one node."""

    def __init__(self, node: LocalNode) -> None:
        self._node = node
        self._started_ms = node.time_ms()

    async def report(self) -> GetShardUsageResponse:
        """Returns a response without a header. Raises RequestError."""
        await self._node.fresh()
        replica = self._node.replica
        table, sizes, room = replica.machine.shards, replica.store.sizes, replica.maintenance.room
        if table is None:
            raise RequestError.of(Reason.CELL_CHANGE_REFUSED, "the cluster is not sharded; add a cell first")
        rates = replica.machine.load.rates(self._node.time_ms(), self._started_ms)
        response = GetShardUsageResponse(
            other_bytes=sum(sizes.by_kind.values()) - sum(sizes.by_shard),
            other_commands_per_second=sum(each.per_second for each in rates[SHARDS:]),
            available_bytes=0 if room is None else room.spare_bytes // _DISK_BYTES_PER_BYTE,
            is_counting=not sizes.is_complete,
        )
        for shard, (size_bytes, rate) in enumerate(zip(sizes.by_shard, rates[:SHARDS], strict=True)):
            if table[shard] in shards.COMPLETE:
                usage = response.shards.add(
                    shard=shard, size_bytes=size_bytes, commands_per_second=rate.per_second
                )
                usage.period.FromMilliseconds(rate.period_ms)
        return response
