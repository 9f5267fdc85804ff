"""The shards of a cluster: the unit in which users and groups are assigned to cells."""

from __future__ import annotations

import re
import uuid
import zlib
from collections.abc import Collection

SHARDS = 1_024
SLOTS_PER_SHARD = 64
"""A slot is the 16-bit hash in the key of each row of a user or group."""
MOVE_SHARDS_MAX = 64
CELL_ID_MAX = 65_535
REGION_RULE = "1 to 32 lowercase letters, digits and inner hyphens"
_REGION = re.compile(r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?")


def shard_of(owner_id: str) -> int:
    """Returns the shard of a user or group."""
    return (zlib.crc32(owner_id.encode()) & 0xFFFF) // SLOTS_PER_SHARD


def is_region(name: str) -> bool:
    """Returns whether a name follows `REGION_RULE`."""
    return _REGION.fullmatch(name) is not None


def new_id(shards: Collection[int], prefix: str = "") -> str:
    """Returns `prefix` and a random UUID, which together hash to one of the shards. Raises ValueError."""
    wanted = set(shards).intersection(range(SHARDS))
    if not wanted:
        raise ValueError(f"shards must include a number from 0 to {SHARDS - 1}")
    while True:
        if shard_of(candidate := f"{prefix}{uuid.uuid4()}") in wanted:
            return candidate
