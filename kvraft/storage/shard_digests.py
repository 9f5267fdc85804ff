"""The digest of each shard's rows, with which a move verifies what it sends without a scan of the others."""

from __future__ import annotations

from kvraft.api.digest import MASK, after_change
from kvraft.api.shards import SHARDS, SLOTS_PER_SHARD

_SLOT_AT = bytes((0, 0, 0, 6, 1, 5, 1)).ljust(256, b"\0")
"""The offset of the slot in a key, by key space; 0 if it has none. In space 03, only the keys that continue
with 04 have one."""


def shard_of_row(key: bytes) -> int | None:
    """Returns the shard with which a row moves, or None."""
    at = _SLOT_AT[key[0]]
    if not at or len(key) < at + 2 or (key[0] == 3 and key[1] != 4):
        return None
    return (key[at] << 8 | key[at + 1]) // SLOTS_PER_SHARD


class ShardDigests:
    """A store keeps the changes since a read snapshot. A verified scan of that snapshot completes them."""

    __slots__ = ("_sums", "is_complete")

    def __init__(self) -> None:
        self._sums = [0 for _ in range(SHARDS)]
        self.is_complete = False

    def replace(self, key: bytes, value: bytes | None, previous: bytes | None) -> None:
        """Records that `value` replaces `previous`. None stands for no row."""
        shard = shard_of_row(key)
        if shard is not None:
            self._sums[shard] = after_change(self._sums[shard], key, value, previous)

    def complete(self, scanned: ShardDigests) -> None:
        """Adds the rows of the snapshot."""
        every = range(SHARDS)
        self._sums = [(a + b) & MASK for a, b in zip(self.of(every), scanned.of(every), strict=True)]
        self.is_complete = True

    def of(self, shards: range) -> list[int]:
        """Returns the digest of each of these shards."""
        return [self._sums[shard] for shard in shards]
