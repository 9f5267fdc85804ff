"""Lets a node start, fenced, when the rows next to those that it needs are damaged.

A lookup that finds no row verifies its neighbors, and so does a scan at its ends. Those can be any rows.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from kvraft.storage.errors import DamagedStateError
from kvraft.storage.state.engine import EngineReader


class TolerantReader:
    """An `EngineReader` that reports the damage that a miss or a scan meets, instead of raising it. The scan
    then ends early, so `on_damage` must keep the results from clients."""

    def __init__(self, reader: EngineReader, on_damage: Callable[[str], None], vital_key: bytes) -> None:
        """A miss of `vital_key` must still be certain."""
        self._reader, self._on_damage, self._vital_key = reader, on_damage, vital_key
        self.get, self.stream, self.walk = reader.get, reader.stream, reader.walk
        self.keys, self.history, self.close = reader.keys, reader.history, reader.close

    def verify_miss(self, key: bytes) -> int:
        try:
            return self._reader.verify_miss(key)
        except DamagedStateError as error:
            if key == self._vital_key:
                raise
            self._on_damage(str(error))
            return 0

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        try:
            yield from self._reader.scan(start, end, reverse=reverse)
        except DamagedStateError as error:
            self._on_damage(str(error))
