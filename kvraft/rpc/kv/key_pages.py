"""Pagination of key ranges."""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import TypeVar, cast

from kvraft.machine import keys
from kvraft.machine.records import has_expired
from kvraft.machine.users.core.keys import keys_prefix
from kvraft.machine.users.core.owned_keys import OwnerRows, are_hidden
from kvraft.rpc.core.page_tokens import unknown_token
from kvraft.rpc.kv.kv_requests import Bounds, check_key, check_owned_key
from kvraft.storage.interfaces import LayeredReader, StateReader

PAGE_BYTES_MAX = 1 << 20
"""A page ends when its keys and values reach this size, so its last value may exceed it."""
SLICE_ROWS_MAX = 100
SLICE_BYTES_MAX = 256 << 10
"""The slice that a long read takes between yields to the event loop, and a page of StreamRange. A concurrent
write waits for several slices, so larger ones raise its latency."""
_TOMBSTONE_BYTES = 2 << 10
"""The share of a slice that a deleted row takes."""
_QUERY = struct.Struct(">HH??")

Row = tuple[bytes, bytes]
ReaderT = TypeVar("ReaderT", bound=StateReader)


@dataclass(frozen=True, slots=True)
class Query:
    """The fields of a range request that must not change between pages."""

    bounds: Bounds
    reverse: bool
    keys_only: bool
    owner_id: str = ""

    @property
    def encoded(self) -> bytes:
        """The same bytes for equal queries, on every node."""
        start, end = self.bounds
        return (
            _QUERY.pack(len(start), len(end), self.reverse, self.keys_only)
            + start
            + end
            + self.owner_id.encode()
        )

    def after(self, last_key: bytes) -> Bounds:
        """Returns the rest of the range after a page's last key. Raises RequestError if the key is outside
        the range, because a forged token could otherwise read keys that were not authorized."""
        check_key("page_token", last_key)
        if self.owner_id:
            check_owned_key("page_token", last_key)
        start, end = self.bounds
        if last_key < start or (end and last_key >= end):
            raise unknown_token()
        return Bounds(start, last_key) if self.reverse else Bounds(last_key + b"\0", end)


def key_space(state: ReaderT, owner_id: str) -> ReaderT:
    """Returns a state with an owner's keys as its key-value space, if there is an owner."""
    return cast(ReaderT, OwnerRows(state, owner_id)) if owner_id else state


def stored_key(owner_id: str, key: bytes) -> bytes:
    """Returns the row key of a key, with or without an owner."""
    return (keys_prefix(owner_id) if owner_id else keys.KV) + key


class Slices:
    """The rows of a range, in slices of bounded work. Values count even if the caller discards them, and so
    do deleted rows and those that have expired at `clock_ms`, so a slice may be empty."""

    def __init__(
        self,
        reader: LayeredReader,
        bounds: Bounds,
        clock_ms: int,
        owner_id: str = "",
        *,
        reverse: bool = False,
    ) -> None:
        self._clock_ms, self._owner_id = clock_ms, owner_id
        self._bounds, self._reverse = keys.kv_range(*bounds), reverse
        self._rows = key_space(reader, owner_id).scan_with_tombstones(*self._bounds, reverse=reverse)
        if owner_id and are_hidden(reader, owner_id):  # this kind of scan hides nothing
            self._rows = iter(())
        self._last = b""
        self.has_ended = False

    def take(self, rows_max: int = SLICE_ROWS_MAX) -> list[Row]:
        """Returns the next slice, with at most `rows_max` rows."""
        rows: list[Row] = []
        size_bytes, rows_max = 0, min(rows_max, SLICE_ROWS_MAX)
        for row_key, row in self._rows:
            if row is None:
                size_bytes += _TOMBSTONE_BYTES
            elif has_expired(row, self._clock_ms):
                size_bytes += _TOMBSTONE_BYTES + len(row)
            else:
                rows.append((row_key, row))
                size_bytes += len(row_key) + len(row)
            if len(rows) == rows_max or size_bytes >= SLICE_BYTES_MAX:
                self._last = row_key
                return rows
        self.has_ended = True
        return rows

    def rest(self) -> tuple[bytes, bytes]:
        """Returns the rows of the key space that the further slices cover."""
        start, end = self._bounds
        return (start, self._last) if self._reverse else (self._last + b"\0", end)

    def continue_in(self, reader: LayeredReader) -> None:
        """Takes the further slices from another reader of the same revision."""
        rows = key_space(reader, self._owner_id)
        self._rows = rows.scan_with_tombstones(*self.rest(), reverse=self._reverse)
