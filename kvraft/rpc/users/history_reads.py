"""What the reads of HistoryService share."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Set

from kvraft.api.shards import shard_of
from kvraft.machine.users.accounts import blocks
from kvraft.storage.interfaces import StateReader
from kvraft.v1.history_pb2 import ReadMarker

WORK_MAX = 8_000
"""Of one page of conversations, or one step of an unread total: some 25 ms."""
_SCAN_WORK = 5


class Metered:
    """A reader that counts its work. One conversation may need thousands of rows."""

    def __init__(self, state: StateReader) -> None:
        self._state = state
        self._work = 0

    def is_exhausted(self) -> bool:
        """Returns whether the read should end."""
        return self._work > WORK_MAX

    def get(self, key: bytes) -> bytes | None:
        self._work += 1
        return self._state.get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        self._work += _SCAN_WORK
        for row in self._state.scan(start, end, reverse=reverse):
            self._work += 1
            yield row


def unblocked(
    user_id: str, markers: Iterable[ReadMarker], state: StateReader, unavailable: Set[int]
) -> tuple[list[ReadMarker], bool]:
    """Returns the markers that no block hides, and whether others are omitted because a block might."""
    visible = [each for each in markers if not blocks.is_between(state, user_id, each.user_id)]
    known = [each for each in visible if shard_of(each.user_id) not in unavailable]
    return known, len(known) < len(visible)
