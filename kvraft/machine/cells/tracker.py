"""Records the changes to the shards that a leader is copying. It lives in that node's memory only."""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.machine.cells.move_digest import MoveDigest
from kvraft.machine.shards import of_row
from kvraft.storage import row_access
from kvraft.storage.interfaces import StateTransaction


class Tracker:
    """Passes every read and write on to the state."""

    __slots__ = ("_shards", "changed", "digest", "state")

    def __init__(self, state: StateTransaction, shards: range) -> None:
        self.state = state
        self._shards = shards
        self.changed: dict[bytes, None] = {}
        """The keys written since this was last replaced."""
        self.digest = MoveDigest()
        """The change in the shards' digest."""

    def get(self, key: bytes) -> bytes | None:
        return self.state.get(key)

    def get_verified(self, key: bytes) -> bytes | None:
        return row_access.verified_row(self.state, key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        return self.state.scan(start, end, reverse=reverse)

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        self.state.put(key, value, previous)
        if self._is_tracked(key):
            self.changed[key] = None
            self.digest.replace(key, value, previous)

    def delete(self, key: bytes, previous: bytes) -> None:
        self.state.delete(key, previous)
        if self._is_tracked(key):
            self.changed[key] = None
            self.digest.replace(key, None, previous)

    def _is_tracked(self, key: bytes) -> bool:
        shard = of_row(key)
        return shard is not None and shard in self._shards
