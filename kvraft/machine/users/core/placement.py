"""What features may ask about sharding. In an unsharded cluster, everything is served.

04 <first slot of a shard> 06 fffc      its `ShardRestoreRow`, once any cell has been restored alone
"""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.api.shards import SHARDS, SLOTS_PER_SHARD, shard_of
from kvraft.internal.v1.cell_pb2 import ShardRestoreRow
from kvraft.machine.keys import prefix_end
from kvraft.machine.shards import (
    MAP,
    OWNERS,
    SEQUENCE_FLOOR,
    SERVED,
    TABLE,
    first_slot,
    is_moving,
    of_owner,
    of_row,
    range_of,
    served,
)
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1.cell_pb2 import ShardMap

INCARNATION = b"\x1d\x00"
"""The prefix of the incarnations of cells (`cells.restores`)."""

__all__ = ["SEQUENCE_FLOOR", "first_slot", "is_moving", "of_row", "served", "shard_of"]
"""Re-exported for features."""

ALL_SHARDS = range(SHARDS)
_OWNER_KINDS = (keys.RowKind.USER, keys.RowKind.GROUP, keys.RowKind.GROUP_HISTORY, keys.RowKind.KEYS)


def is_sharded(space: UserSpace) -> bool:
    """Returns whether another owner's rows can be in another cell, so that effects can be delayed."""
    return space.shards is not None


def serves(space: UserSpace, owner_id: str) -> bool:
    """Returns whether the rows of a user or group are in this cell."""
    return space.shards is None or space.shards[of_owner(owner_id)] in SERVED


def serves_shard(space: UserSpace, shard: int) -> bool:
    """Like `serves`, for a shard."""
    return space.shards is None or space.shards[shard] in SERVED


def is_served(state: StateReader, owner_id: str) -> bool:
    """Like `serves`, outside a command."""
    table = state.get(TABLE)
    return table is None or table[shard_of(owner_id)] in SERVED


def in_other_cells(space: UserSpace) -> list[int]:
    """Returns one shard of each other cell, as far as this cell knows. An effect to each reaches every cell
    once."""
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


def owners(state: StateReader, shard: int) -> Iterator[bytes]:
    """Yields the key prefix of each user, group, group history and owner of keys in a shard, and that of each
    slot's other kinds of rows. The state may change meanwhile."""
    start, end = range_of(OWNERS, range(shard, shard + 1))
    while (found := next(state.scan(start, end), None)) is not None:
        is_owned = keys.kind_of_row(found[0]) in _OWNER_KINDS
        yield (prefix := keys.owner_prefix(found[0]) if is_owned else found[0][:4])
        start = prefix_end(prefix)


def _restore_key(shard: int) -> bytes:
    return OWNERS + first_slot(shard) + b"\x06\xff\xfc"


def restore_row(state: StateReader, shard: int) -> ShardRestoreRow:
    """Returns a shard's record of its last restore and repair, which is empty if there was none."""
    return ShardRestoreRow.FromString(state.get(_restore_key(shard)) or b"")


def put_restore_row(space: UserSpace, shard: int, row: ShardRestoreRow) -> None:
    """Writes a shard's `restore_row`."""
    space.put(_restore_key(shard), row.SerializeToString(deterministic=True), space.get(_restore_key(shard)))


def is_restored_since(state: StateReader, revision: int) -> bool:
    """Returns whether any cell is known to have been restored alone after a revision."""
    return latest_incarnation(state) > revision


def latest_incarnation(state: StateReader) -> int:
    """Returns the highest known incarnation of any cell, or 0."""
    return max(
        (int.from_bytes(row) for _, row in state.scan(INCARNATION, prefix_end(INCARNATION))), default=0
    )


def is_unrepaired(row: ShardRestoreRow) -> bool:
    """Returns whether a shard was restored, and its references have not been repaired since."""
    return row.repaired_generation < row.incarnation
