"""Damaged pages in the source of a move: the leader's scan lacks a row, or returns another value."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvraft.machine import shards
from kvraft.storage.errors import DamagedStateError

if TYPE_CHECKING:
    from tests.sim.cells.cluster import Node, Rows


def may_strike(node: Node, view: Rows, moving: range) -> None:
    """Damages the read snapshot of a move, in a quarter of the runs."""
    world = node.world
    if world.seed % 8 not in (6, 7) or not world.fault_rate or world.chance.random() > 0.2:
        return
    if keys := [key for key in view.rows if (shard := shards.of_row(key)) is not None and shard in moving]:
        world.note("page damaged", f"cell {node.cell.cell_id}")
        node.was_damaged, key = True, world.chance.choice(keys)
        if world.chance.random() < 0.5 and key.startswith(shards.SENT):
            view.rows[key] = bytes(len(view.rows[key]))
        else:
            del view.rows[key]


def is_repaired(node: Node, error: BaseException) -> bool:
    """Returns whether the node has found injected damage. It then resigns, and is reseeded at once."""
    if not (isinstance(error, DamagedStateError) and node.was_damaged):
        return False
    node.world.note("damage found")
    if node is node.cell.leader:
        node.cell.elect(0)
    node.was_damaged = False
    node.restart()
    return True
