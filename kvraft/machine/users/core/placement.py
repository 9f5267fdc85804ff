"""What features may ask about sharding. In an unsharded cluster, everything is served."""

from __future__ import annotations

from kvraft.api.shards import SHARDS, SLOTS_PER_SHARD, shard_of
from kvraft.machine.shards import MAP, SEQUENCE_FLOOR, SERVED, TABLE, first_slot, is_moving, of_row, served
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1.cell_pb2 import ShardMap

__all__ = [
    "SEQUENCE_FLOOR",
    "first_slot",
    "is_moving",
    "is_served",
    "of_row",
    "served",
    "serves",
    "shard_of",
    "slots_of",
]

ALL_SHARDS = range(SHARDS)


def serves(space: UserSpace, owner_id: str) -> bool:
    """Returns whether the rows of a user or group are in this cell."""
    return space.shards is None or space.shards[shard_of(owner_id)] in SERVED


def serves_shard(space: UserSpace, shard: int) -> bool:
    """Like `serves`, for a shard."""
    return space.shards is None or space.shards[shard] in SERVED


def is_served(state: StateReader, owner_id: str) -> bool:
    """Like `serves`, outside a command."""
    table = state.get(TABLE)
    return table is None or table[shard_of(owner_id)] in SERVED


def in_other_cells(space: UserSpace) -> list[int]:
    """Returns one shard of each other cell, as far as this cell knows."""
    table, owners = space.shards, ShardMap.FromString(space.get(MAP) or b"").owners
    by_cell = {
        cell: shard for shard, cell in enumerate(owners[:SHARDS]) if table and table[shard] not in SERVED
    }
    return list(by_cell.values())


def slots_of(shards: range) -> range:
    """Returns the slots of consecutive shards."""
    return range(shards.start * SLOTS_PER_SHARD, shards.stop * SLOTS_PER_SHARD)


def table(state: StateReader) -> bytes | None:
    """Returns the status of each shard in this cell, or None if the cluster is not sharded."""
    return state.get(TABLE)
