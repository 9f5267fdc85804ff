"""Rows that this cell deleted for a user whom another cell erases, or may erase.

Their bytes must leave this cell's files as after an erasure of its own (`kvraft.node.erasures`). The audit
log has no entry for them, so one row records the latest such deletion (`rewrites`).

Any cell may hold such bytes: effects, attached rows and session changes pass through its log. An erasure is
therefore reported to cell 0, which sends an `ErasureNotice` to all cells.
"""

from __future__ import annotations

from itertools import islice

from kvraft.internal.v1.cell_pb2 import ErasureNotice
from kvraft.machine import shards
from kvraft.machine.users.core import effects, outbox, rewrites
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader

_CHANNELS_MAX = 2_000
"""A cell with more waiting channels does not count as settled."""


def notice(state: StateReader) -> ErasureNotice:
    """Returns the latest notice, or an empty one."""
    return ErasureNotice.FromString(state.get(shards.ERASURE_NOTICE) or b"")


@effects.handler("erasure", always_posted=True)
def announce(space: UserSpace, _: object, effect: effects.Effect) -> None:
    """Records an erasure in cell 0."""
    space.touched.cells = True
    erase_ms = max(effect.clock_ms, notice(space.state).erase_ms)
    copy_notice(space, ErasureNotice(revision=space.revision, erase_ms=erase_ms))


def copy_notice(space: UserSpace, newer: ErasureNotice) -> None:
    """Stores a notice and requires a rewrite, unless the notice is known."""
    if newer.revision > notice(space.state).revision:
        row = newer.SerializeToString(deterministic=True)
        space.put(shards.ERASURE_NOTICE, row, space.get(shards.ERASURE_NOTICE))
        rewrites.note(space)


def note_if_overtaken(space: UserSpace, posted_ms: int) -> None:
    """Requires another rewrite for an outbox entry that is older than a known erasure."""
    if posted_ms <= notice(space.state).erase_ms:
        rewrites.note(space)


def is_settled(state: StateReader, erase_ms: int) -> bool:
    """Returns whether the cell knows of an erasure, and has no move and no outbox entry from before it."""
    cell = shards.cell(state)
    # An erasure from before sharding has no notice.
    known_ms = max(notice(state).erase_ms, 0 if cell is None else cell.since_ms)
    if known_ms < erase_ms or shards.is_moving(state):
        return False
    posted_ms = outbox.oldest_ms(state, _CHANNELS_MAX)
    is_complete = next(islice(outbox.waiting(state), _CHANNELS_MAX, None), None) is None
    return is_complete and (posted_ms is None or posted_ms > erase_ms)
