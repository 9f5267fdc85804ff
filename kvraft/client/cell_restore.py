"""The outcome of restoring one cell, as returned by `client.cells.last_restore`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from kvraft.client.conversion import convert
from kvraft.v1 import cell_pb2


@dataclass(frozen=True, slots=True)
class CellLoss:
    """The effects, such as messages, that a restored cell exchanged with another cell and has lost."""

    cell_id: int
    """The other cell."""
    counted: bool
    """False if that cell was unavailable, or was restored too."""
    received_effects: int
    sent_effects: int
    """The other cell keeps these."""


@dataclass(frozen=True, slots=True)
class CellRestore:
    """The last time that a cell was restored or recovered alone."""

    cell_id: int
    incarnation: int
    state_time: datetime
    """The time of the backup or of the survivor's last entry. The cell's later changes are lost."""
    restore_time: datetime
    waiting: bool
    """Whether the cell has yet to rejoin. Until then it serves nothing."""
    repairing_cell_ids: tuple[int, ...]
    """The cells that are still repairing their references to it, or are unavailable."""
    losses: tuple[CellLoss, ...]
    empty_shards: tuple[int, ...]
    """The shards that it owns, but had no data of."""
    released_shards: tuple[int, ...]
    """The shards that had moved to other cells since `state_time`."""
    erased_users: int
    """Number of users whom it erased again because the other cells knew of their erasure."""
    repairs: Mapping[str, int]
    """Number of repaired references in all cells, by kind."""

    @classmethod
    def of(cls, message: cell_pb2.CellRestore) -> CellRestore:
        return convert(cls, message, repairs={each.kind: each.count for each in message.repairs})
