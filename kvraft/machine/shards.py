"""Which shards a cell serves, and the shard of each row.

    09 00                       a `CellRow`
    09 01                       the status of each shard, one byte each
    09 02 <move>                this cell's part of a move (`moves`)
    09 03                       the shard map, or a copy of it (`directory`)
    09 04 <to 2> <from 2>       the outbox channels that hold entries (`users.core.outbox`)
    09 05                       the pause for a backup
    09 06 <from 2>              the inbox of HOME
    09 07 <shard 2>             the last move of a shard that this cell took part in
    09 08                       the number above which new queues start, from the shards that arrived
    09 09                       the latest deletion that requires a rewrite of the files (`erasure_notices`)
    09 0a                       an `ErasureNotice`
    09 0b                       the idempotency keys from before sharding (`earlier_keys`)

A shard's own rows lie in the spaces 04, 05, 06 and 03 04, in one range for each space and generation.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from functools import partial

from kvraft.api import binary
from kvraft.api.shards import SHARDS, SLOTS_PER_SHARD, shard_of
from kvraft.internal.v1 import cell_pb2
from kvraft.machine.gaps import WithGaps
from kvraft.machine.keys import prefix_end
from kvraft.storage.interfaces import StateReader, StateTransaction

HOME = SHARDS
"""Stands for the rows that stay in cell 0, such as keys and leases."""
FEED = HOME + 1
"""Stands for a cell's own part of the push feed or the change feed."""

ABSENT, OWNED, LEAVING, FROZEN, INCOMING, CLEANING = range(6)
"""Statuses of a shard in one cell."""
SERVED = (OWNED, LEAVING)
COMPLETE = (OWNED, LEAVING, FROZEN)

CELL, TABLE, MOVES, MAP, CHANNELS, HOLD, HOME_INBOX, LAST_MOVE, SEQUENCE_FLOOR, LAST_DELETION = (
    bytes((9, number)) for number in range(10)
)
ERASURE_NOTICE, EARLIER_KEYS = b"\x09\x0a", b"\x09\x0b"
ANSWERS, SENT = b"\x03\x04", b"\x05"
"""Followed by a generation of 4 bytes and a slot."""
OWNERS, DUE = b"\x04", b"\x06"
"""Followed by a slot."""

_SLOT_AT = {0x04: 1, 0x05: 5, 0x06: 1}
_INDEXED_SLOT_AT = {0x0A: 9, 0x0B: 9, 0x10: 9}
_TIMERS, _TIMER_ROW_AT = 0x0E, 10
_PUSH_FEED, _PUSH_USER_AT = 0x0D, 9
_CHANGE_FEED = 0x18
_INDEXES = (CHANNELS, *(bytes((space,)) for space in (*_INDEXED_SLOT_AT, _TIMERS, _PUSH_FEED, _CHANGE_FEED)))
_MEDIA_STORE = b"\x0f\x00"
_OF_OWNERS: dict[str, int] = {}
"""A cache."""


def cell(state: StateReader) -> cell_pb2.CellRow | None:
    """Returns this cell's identity, or None if the cluster is not sharded."""
    row = state.get(CELL)
    return None if row is None else cell_pb2.CellRow.FromString(row)


def first_slot(shard: int) -> bytes:
    """Returns the first slot of a shard, as it stands in keys."""
    return (shard * SLOTS_PER_SHARD).to_bytes(2)


def of_owner(owner_id: str) -> int:
    """Returns the shard of a user or group."""
    known = _OF_OWNERS.get(owner_id)
    return binary.cached(_OF_OWNERS, owner_id, shard_of(owner_id)) if known is None else known


def of_row(row_key: bytes) -> int | None:
    """Returns the shard of a row that moves with its shard, and None for any other."""
    at = len(ANSWERS) + 4 if row_key.startswith(ANSWERS) else _SLOT_AT.get(row_key[0])
    if at is None:
        return None
    # The bound of a range may end before its slot does, so it is padded.
    return (
        binary.number_at(row_key if len(row_key) >= at + 2 else row_key.ljust(at + 2, b"\0"), at, 2)
        // SLOTS_PER_SHARD
    )


def location(row_key: bytes) -> int | None:
    """Like `of_row`, but returns HOME for keys, leases and the media store. None: every cell has its own."""
    return HOME if row_key[0] in (1, 2) or row_key == _MEDIA_STORE else of_row(row_key)


def _of_row_or_index(row_key: bytes) -> int | None:
    """Like `of_row`, but also returns the shard that an entry of one of the cell's indexes refers to."""
    if row_key[0] == _PUSH_FEED:
        return shard_of(row_key[_PUSH_USER_AT:].partition(b"\0")[0].decode())
    if row_key[0] == _CHANGE_FEED:
        return int.from_bytes(row_key[-2:]) // SLOTS_PER_SHARD
    if row_key.startswith(CHANNELS):
        return int.from_bytes(row_key[-2:])
    if row_key[0] == _TIMERS:
        return of_row(row_key[_TIMER_ROW_AT:]) if len(row_key) > _TIMER_ROW_AT else None
    at = _INDEXED_SLOT_AT.get(row_key[0])
    return of_row(row_key) if at is None else int.from_bytes(row_key[at : at + 2]) // SLOTS_PER_SHARD


def ranges(state: StateReader, shards: range, first_generation: int = 0) -> list[tuple[bytes, bytes]]:
    """Returns the ranges that hold the rows of consecutive shards, in key order."""
    prefixes = [
        *_generations(state, ANSWERS, first_generation),
        OWNERS,
        *_generations(state, SENT, first_generation),
        DUE,
    ]
    return [range_of(prefix, shards) for prefix in prefixes]


def range_of(prefix: bytes, shards: range) -> tuple[bytes, bytes]:
    """Returns the range of consecutive shards among the rows whose slot follows `prefix`."""
    end = prefix_end(prefix) if shards.stop == SHARDS else prefix + first_slot(shards.stop)
    return prefix + first_slot(shards.start), end


def _generations(state: StateReader, space: bytes, first: int) -> Iterator[bytes]:
    """Yields the prefix of each generation that has rows, with one seek for each."""
    start = space + first.to_bytes(4)
    while (found := next(state.scan(start, prefix_end(space)), None)) is not None:
        prefix = found[0][: len(space) + 4]
        yield prefix
        start = prefix_end(prefix)


def incomplete_rows(state: StateReader) -> Iterator[tuple[bytes, bytes]]:
    """Yields the owners' rows of the shards that are arriving or being swept. A check needs them, because
    they hold references to shared bodies."""
    for shard, status in enumerate(state.get(TABLE) or b""):
        if status in (INCOMING, CLEANING):
            yield from state.scan(*range_of(OWNERS, range(shard, shard + 1)))


def is_moving(state: StateReader) -> bool:
    """Returns whether this cell takes part in a move."""
    return next(state.scan(MOVES, prefix_end(MOVES)), None) is not None


def served(state: StateReader, statuses: Container[int] = SERVED) -> StateReader:
    """Returns a reader whose scans skip the rows and index entries of the shards that are not served."""
    table = state.get(TABLE)
    return state if table is None else _Filtered(state, table, statuses)


class InTransit(WithGaps):
    """A state with rows of shards that it does not serve, for as long as `table` is current.

    The indexes are ordered by time or destination, so a move can put any number of entries before the first
    served one. Through this class, `served` reads them once instead of in every poll."""

    __slots__ = ("table",)

    def __init__(self, state: StateTransaction, table: bytes) -> None:
        super().__init__(state, partial(_has_status, table, SERVED))
        self.table = table


def skipping_unserved(state: StateTransaction, table: bytes | None) -> StateTransaction:
    """Returns the state, as an `InTransit` if it can have rows of shards that it does not serve."""
    if table is None or not any(status in table for status in (FROZEN, INCOMING, CLEANING)):
        return state
    return InTransit(state, table)


def _has_status(table: bytes, statuses: Container[int], row_key: bytes) -> bool:
    """Returns whether a row's shard has one of these statuses. A row of no shard always passes."""
    shard = _of_row_or_index(row_key)
    return shard is None or table[shard] in statuses


class _Filtered:
    """The reader of `served`. It filters only scans, not point reads."""

    __slots__ = ("_state", "_statuses", "_table")

    def __init__(self, state: StateReader, table: bytes, statuses: Container[int]) -> None:
        self._state = state
        self._table = table
        self._statuses = statuses

    def get(self, key: bytes) -> bytes | None:
        return self._state.get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        state, table, statuses = self._state, self._table, self._statuses
        is_of_index = start.startswith(_INDEXES) and not reverse
        # The remembered gaps are valid only for the same table and statuses.
        if is_of_index and isinstance(state, InTransit) and (table, statuses) == (state.table, SERVED):
            return state.scan_wanted(start, end)
        rows = state.scan(start, end, reverse=reverse)
        return (row for row in rows if _has_status(table, statuses, row[0]))
