"""The shards of a cluster: the unit in which users and groups are assigned to cells."""

from __future__ import annotations

import zlib

SHARDS = 1_024
SLOTS_PER_SHARD = 64
"""A slot is the 16-bit hash in the key of each row of a user or group."""
MOVE_SHARDS_MAX = 64
CELL_ID_MAX = 65_535


def shard_of(owner_id: str) -> int:
    """Returns the shard of a user or group."""
    return (zlib.crc32(owner_id.encode()) & 0xFFFF) // SLOTS_PER_SHARD
