"""Rows of other shards that a command reads (`registry.Declaration.reads`).

The node that accepts a command reads them first and attaches them, so they may be a moment out of date when
it is applied. A cell always prefers its own rows.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from kvraft.internal.v1 import cell_pb2
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import features, shards
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import entries
from kvraft.storage import row_access
from kvraft.storage.interfaces import StateReader


def without_content(row_key: bytes, row: bytes) -> bytes:
    """Returns a row as it is attached. Of a history entry, commands read only the header, the IDs and some
    times."""
    return entries.without_content(row_key, row)


class WithForeignRows:
    """Reads the shards that this cell serves from its state, and all others from the attached rows."""

    __slots__ = ("_rows", "_state", "_table")

    def __init__(self, state: StateReader, table: bytes, rows: Iterable[cell_pb2.StateRow]) -> None:
        self._state = state
        self._table = table
        self._rows = {row.key: row.value for row in rows}

    def _is_own(self, key: bytes) -> bool:
        """Returns whether this cell has a row. Its own are current, so they take precedence over attached
        ones."""
        shard = shards.location(key)
        return shard is None or self._table[shard] in shards.SERVED

    def get(self, key: bytes) -> bytes | None:
        return self._state.get(key) if self._is_own(key) else self._rows.get(key)

    def get_verified(self, key: bytes) -> bytes | None:
        return row_access.verified_row(self._state, key) if self._is_own(key) else self._rows.get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        if self._is_own(start):
            return self._state.scan(start, end, reverse=reverse)
        found = [row for row in self._rows.items() if start <= row[0] and (end is None or row[0] < end)]
        return iter(sorted(found, reverse=reverse))


def attach(space: UserSpace, table: bytes, revision: int, command: Command | None) -> None:
    """Gives a command access to its foreign rows, and a revision that follows their `revision`. Without a
    parsed `command`, there are no rows."""
    space.foreign = WithForeignRows(space.state, table, () if command is None else command.foreign_rows[:])
    if revision and space.level >= features.CAUSAL_REVISIONS:
        space.advance_to(revision + 1)
        space.foreign_revision = revision
        space.lacks_foreign_rows = command is not None and command.lacks_foreign_rows
