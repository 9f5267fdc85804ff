"""The deletions, other than this cell's erasures, whose bytes must leave its files (`cells.erasure_notices`).

    09 09               the revision and time of the latest one
    1c 02 <revision>    the time of an earlier one, which was the last of its minute
    1c 03               the revision and time at which an operator last forced a rewrite

The earlier ones let a node that restarts find out how long it has been behind.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import NamedTuple

from kvraft.api.limits import DAY_MS
from kvraft.machine import features, shards
from kvraft.machine.users.core import fingerprints
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import admin_pb2, user_data_pb2

_ROW = struct.Struct(">QQ")
_EARLIER, _FORCED = b"\x1c\x02", b"\x1c\x03"
_MINUTE_MS = 60_000
KEPT_MS = 32 * DAY_MS
"""Exceeds the longest deadline."""


class Stamp(NamedTuple):
    """A revision, and a replicated time."""

    revision: int
    time_ms: int


def note(space: UserSpace) -> None:
    """Records that the current command has deleted rows of a user who is or may be erased."""
    revision, clock_ms = latest(space.state)
    is_other_minute = clock_ms // _MINUTE_MS != space.clock_ms // _MINUTE_MS
    # One earlier row a minute bounds their number, and each new one deletes an expired one.
    if revision and is_other_minute and space.level >= features.TARGETED_REWRITES:
        oldest = next(space.state.scan(_EARLIER, _FORCED), None)
        if oldest is not None and int.from_bytes(oldest[1]) < space.clock_ms - KEPT_MS:
            space.delete(*oldest)
        row_key = _EARLIER + revision.to_bytes(8)
        space.put(row_key, clock_ms.to_bytes(8), space.get(row_key))
    space.touched.erased = space.revision
    row = _ROW.pack(space.revision, space.clock_ms)
    space.put(shards.LAST_DELETION, row, space.get(shards.LAST_DELETION))


def note_user(space: UserSpace, user: bytes) -> None:
    """Like `note`, if the files may hold bytes of the erased user with this digest."""
    if not fingerprints.is_enabled(space) or fingerprints.may_hold(space.state, user, 0):
        note(space)


def latest(state: StateReader) -> Stamp:
    """Returns the revision and replicated time of the latest deletion, or zeros."""
    return _read(state, shards.LAST_DELETION)


def after(state: StateReader, revision: int) -> Iterator[tuple[int, int]]:
    """Yields the revision and time of the first and the latest recorded deletion after a revision."""
    if (first := next(state.scan(_EARLIER + (revision + 1).to_bytes(8), _FORCED), None)) is not None:
        yield int.from_bytes(first[0][len(_EARLIER) :]), int.from_bytes(first[1])
    if (last := latest(state)).revision > revision:
        yield last


@command("force_rewrite")
def force(space: UserSpace, _: user_data_pb2.ForceRewriteCommand) -> admin_pb2.ForceRewriteResponse:
    """Makes the rewrite for all erasures and deletions so far due."""
    space.put(_FORCED, _ROW.pack(space.revision, space.clock_ms), space.get(_FORCED))
    return admin_pb2.ForceRewriteResponse()


def forced(state: StateReader) -> Stamp:
    """Returns the revision and replicated time of the last `force`, or zeros."""
    return _read(state, _FORCED)


def _read(state: StateReader, row_key: bytes) -> Stamp:
    return Stamp(*_ROW.unpack(state.get(row_key) or bytes(_ROW.size)))
