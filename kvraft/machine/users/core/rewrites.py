"""The deletions, other than this cell's erasures, whose bytes must leave its files (`cells.erasure_notices`).

    09 09               the revision and time of the latest one
    1c 02 <revision>    the time of an earlier one, which was the last of its minute
    1c 03               the revision and time at which an operator last forced a rewrite
    1c 0a <revision>    the erasures that a deletion concerns, its time, and the revision of the one before

The earlier ones let a node that restarts find out how long it has been behind.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import NamedTuple

from kvraft.api.limits import DAY_MS
from kvraft.internal.v1.row_pb2 import RevocationRow
from kvraft.machine import features, shards
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import fingerprints, keys
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import admin_pb2, user_data_pb2

_ROW = struct.Struct(">QQ")
_EARLIER, _FORCED = b"\x1c\x02", b"\x1c\x03"
_CAUSES, _CAUSE_ROW = b"\x1c\x0a", struct.Struct(">QQQQ")
NEVER_MS = 2**64 - 1
_MINUTE_MS = 60_000
KEPT_MS = 32 * DAY_MS
"""Exceeds the longest deadline."""


class Stamp(NamedTuple):
    """A revision, and a replicated time."""

    revision: int
    time_ms: int


class _Cause(NamedTuple):
    """A deletion, which concerns the erasures that were made from `first_ms` to `last_ms`."""

    first_ms: int
    last_ms: int
    time_ms: int
    previous_revision: int


def note(space: UserSpace, first_ms: int = 0, last_ms: int = NEVER_MS) -> None:
    """Records that the current command has deleted rows of a user who is or may be erased, at a time from
    `first_ms` to `last_ms`."""
    revision, clock_ms = latest(space.state)
    if space.level >= features.FINISHED_ERASURES:
        _note_cause(space, _Cause(first_ms, last_ms, space.clock_ms, revision))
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


def _note_cause(space: UserSpace, cause: _Cause) -> None:
    """Stores the cause of the current command, and deletes an expired one."""
    oldest = next(space.state.scan(_CAUSES, prefix_end(_CAUSES)), None)
    if oldest is not None and _Cause(*_CAUSE_ROW.unpack(oldest[1])).time_ms < space.clock_ms - KEPT_MS:
        space.delete(*oldest)
    if cause.previous_revision == space.revision:  # a further deletion of the same command
        if (first := _cause(space.state, space.revision)) is None:
            return
        cause = first._replace(
            first_ms=min(first.first_ms, cause.first_ms), last_ms=max(first.last_ms, cause.last_ms)
        )
    row_key = _CAUSES + space.revision.to_bytes(8)
    space.put(row_key, _CAUSE_ROW.pack(*cause), space.get(row_key))


def _cause(state: StateReader, revision: int) -> _Cause | None:
    """Returns None if the cause has expired or was not recorded. The deletion then concerns all erasures."""
    row = state.get(_CAUSES + revision.to_bytes(8))
    return None if row is None else _Cause(*_CAUSE_ROW.unpack(row))


def note_user(space: UserSpace, user: bytes, end_ms: int) -> None:
    """Like `note`, if the files may hold bytes of the erased user with this digest. An erasure of several
    commands counts as made with the last, at `end_ms`."""
    if not fingerprints.is_enabled(space) or fingerprints.may_hold(space.state, user, 0):
        erase_ms = RevocationRow.FromString(space.get(keys.REVOCATION + user) or b"").erase_time_ms
        note(space, erase_ms, max(erase_ms, end_ms) if erase_ms else NEVER_MS)


def latest(state: StateReader) -> Stamp:
    """Returns the revision and replicated time of the latest deletion, or zeros."""
    return _read(state, shards.LAST_DELETION)


def skip_unrelated(state: StateReader, revision: int, erase_ms: int, count_max: int) -> int:
    """Goes back from the deletion at a revision to the last one that concerns the erasure of this time, but
    by at most `count_max`. Returns its revision, or 0 if there is none."""
    for _ in range(count_max):
        cause = _cause(state, revision)
        if cause is None or cause.first_ms <= erase_ms <= cause.last_ms:
            break
        revision = cause.previous_revision
    return revision


def first_concerned_ms(state: StateReader, after_revision: int) -> int:
    """Returns the time of the earliest erasure that a deletion after this revision concerns."""
    revision, first_ms = latest(state).revision, NEVER_MS
    while revision > after_revision:
        if (cause := _cause(state, revision)) is None:
            return 0
        revision, first_ms = cause.previous_revision, min(first_ms, cause.first_ms)
    return first_ms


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
