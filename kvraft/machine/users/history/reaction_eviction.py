"""Keeps a group's reactions within their limit by removing the oldest.

A cursor follows the index of changes, so the message whose reactions have been unchanged the longest loses
them first, a few per command. Its empty summary stays, because devices learn of the removal from its version.
That summary no longer counts, or empty ones would fill the limit.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import import_rows, reaction_writes
from kvraft.machine.users.history import reaction_rows as rows
from kvraft.machine.users.history.history_rows import Place

REMOVALS_MAX, STEPS_MAX = 8, 100
"""Of one command. That many removals free more than the largest reaction takes, so an excess shrinks."""
_CURSOR = struct.Struct(">QQQ")


class _Cursor(NamedTuple):
    """The last change that was passed."""

    version: int = 0
    revision: int = 0
    evicted_version: int = 0
    """While the message has this version, nobody has reacted to it since, and its eviction continues."""


def make_room(
    space: UserSpace, log: Place, revision: int, user_id: str, value: bytes
) -> list[tuple[int, str]]:
    """Removes reactions to other messages for a new one. Returns the message and the user of each."""
    row_key = rows.head_key(log) + rows.EVICTION
    previous = space.get(row_key)
    cursor = _Cursor() if previous is None else _Cursor(*_CURSOR.unpack(previous))
    removed, removals = list[tuple[int, str]](), 0
    for _ in range(STEPS_MAX):
        if removals == REMOVALS_MAX or reaction_writes.fits(space, log, revision, user_id, value):
            break
        space.looked_at += 2
        summary = rows.summary(space.state, log, cursor.revision)
        if (
            summary is None
            or not summary.size_bytes
            or cursor.revision == revision
            or summary.reactions.version not in (cursor.version, cursor.evicted_version)
        ):
            if (following := _after(space, log, cursor)) is None:
                break
            cursor = following
            continue
        removals += 1
        if summary.reactions.total:
            start, end = rows.range_of(log, rows.VALUE, cursor.revision)
            reactor_id = keys.last_part(next(space.state.scan(start, end))[0], start)
            reaction_writes.change(space, log, cursor.revision, reactor_id, b"", 0)
            import_rows.forget_reaction(space, log, cursor.revision, reactor_id)
            removed.append((cursor.revision, reactor_id))
            cursor = cursor._replace(evicted_version=space.revision)
        if summary.reactions.total <= 1:
            reaction_writes.uncount(space, log, cursor.revision)
    space.put(row_key, _CURSOR.pack(*cursor), previous)
    return removed


def _after(space: UserSpace, log: Place, cursor: _Cursor) -> _Cursor | None:
    """Stops before this command's changes, one of which could otherwise be written behind the cursor."""
    start = rows.changed_key(log, cursor.version, cursor.revision + 1)
    found = next(space.state.scan(start, rows.changed_key(log, space.revision, 0)), None)
    return None if found is None else _Cursor(int.from_bytes(found[0][-16:-8]), keys.seq_of_row(found[0]))
