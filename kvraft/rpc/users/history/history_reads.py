"""What the reads of HistoryService share."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Set

from kvraft.api.shards import shard_of
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.core import keys, outbox, placement
from kvraft.storage.interfaces import StateReader
from kvraft.v1.history_pb2 import ReadMarker

WORK_MAX = 8_000
"""The work limit of one page of conversations, or one step of an unread total: about 25 ms."""
_SCAN_WORK, _ENTRY_WORK = 5, 8


class Metered:
    """A reader that counts its work. One conversation may need thousands of rows."""

    def __init__(self, state: StateReader) -> None:
        self._state = state
        self.work = 0

    def count_entries(self, count: int) -> None:
        """Adds the work of decoding history entries, of which one packed row holds many."""
        self.work += count * _ENTRY_WORK

    def is_exhausted(self) -> bool:
        """Returns whether the read should end."""
        return self.work > WORK_MAX

    def get(self, key: bytes) -> bytes | None:
        self.work += 1
        return self._state.get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        self.work += _SCAN_WORK
        for row in self._state.scan(start, end, reverse=reverse):
            self.work += 1
            yield row


class OwnRows:
    """Keeps a user's rows as the first run of a read across cells saw them (`node.cells.remote_rows`).

    They determine which rows it needs from other cells. In a busy group, every run would need new ones."""

    def __init__(self, user_id: str) -> None:
        self._user_id, self._prefix = user_id, keys.user_key(user_id)
        self._prefixes = self._prefix, outbox.inbox_key(0, shard_of(user_id))[:-2]
        """The positions of the channels to the user must match their rows."""
        self._rows: dict[bytes, bytes | None] = {}
        self._scans: dict[tuple[bytes, bytes | None, bool], list[tuple[bytes, bytes] | None]] = {}
        """The rows that each scan has yielded, followed by None if it has ended."""

    def over(self, state: StateReader) -> StateReader:
        """Returns the reader for one run. Without sharding a read runs only once, so nothing is cached."""
        if placement.table(state) is None or not placement.is_served(state, self._user_id):
            return state
        self._state = state
        return self

    def get(self, key: bytes) -> bytes | None:
        if not key.startswith(self._prefixes):
            return self._state.get(key)
        if key not in self._rows:
            self._rows[key] = self._state.get(key)
        return self._rows[key]

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Replays the rows that earlier runs saw in a range of the user's, and continues behind them."""
        if not start.startswith(self._prefix):
            yield from self._state.scan(start, end, reverse=reverse)
            return
        wanted = start, end, reverse
        seen = list(self._scans.get(wanted, ()))
        for row in seen:
            if row is None:
                return
            yield row
            start, end = (start, row[0]) if reverse else (row[0] + b"\0", end)
        self._scans[wanted] = seen
        for row in self._state.scan(start, end, reverse=reverse):
            seen.append(row)
            yield row
        seen.append(None)


def unblocked(
    user_id: str, markers: Iterable[ReadMarker], state: StateReader, unavailable: Set[int]
) -> tuple[list[ReadMarker], bool]:
    """Returns the markers that no block hides, and whether others are omitted because a block might."""
    visible = [each for each in markers if not blocks.is_between(state, user_id, each.user_id)]
    known = [each for each in visible if shard_of(each.user_id) not in unavailable]
    return known, len(known) < len(visible)
