"""The latest deletion, other than an erasure, whose bytes must leave this cell's files (`cells.residue`)."""

from __future__ import annotations

import struct

from kvraft.machine import shards
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader

_ROW = struct.Struct(">QQ")


def note(space: UserSpace) -> None:
    """Records that the current command has deleted rows of a user who is or may be erased."""
    space.touched.erased = space.revision
    space.put(shards.RESIDUE, _ROW.pack(space.revision, space.clock_ms), space.get(shards.RESIDUE))


def latest(state: StateReader) -> tuple[int, int]:
    """Returns the revision and replicated time of the latest deletion, or zeros."""
    revision, clock_ms = _ROW.unpack(state.get(shards.RESIDUE) or bytes(_ROW.size))
    return revision, clock_ms
