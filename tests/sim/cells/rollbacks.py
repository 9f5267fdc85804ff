"""Destroys one cell and restores an older state of it, while the others keep running."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from kvraft.api.errors import RequestError
from kvraft.internal.v1.cell_pb2 import RestoreReport
from kvraft.machine import restored_state
from kvraft.machine.machine import read_revision
from kvraft.node.cells import references, rejoin
from kvraft.restore.numbering import first_revision
from tests.sim.cells.cluster import Cell, Rows, World
from tests.sim.history import Violation

REJOIN_S_MAX = 120


def back_up(world: World, cell_id: int) -> Rows:
    """Returns the state of a cell, without a pause of the channels."""
    return world.cells[cell_id].state.view()


def destroy(world: World, cell_id: int) -> Cell:
    """Stops a cell for good, unless it is `revive`d."""
    cell = world.cells[cell_id]
    cell.is_removed = True
    for node in cell.nodes:
        node.stop()
    world.note("cell destroyed", cell_id)
    return cell


def restore(world: World, cell_id: int, backup: Rows) -> None:
    """Starts a new incarnation of a destroyed cell, as `kvraft restore` does."""
    state, now_ms = backup.view(), world.cells[cell_id].time_ms()
    restored_state.begin_incarnation(state, first_revision(read_revision(state), now_ms * 1_000), now_ms)
    restored_state.await_rejoin(state)
    world.cells[cell_id] = Cell(world, cell_id, state)
    world.note("cell restored", cell_id)


def revive(world: World, cell: Cell) -> None:
    """Starts the nodes of an earlier incarnation again."""
    cell.is_removed = False
    world.replaced.append(cell)
    for node in cell.nodes:
        node.restart()
    world.note("old incarnation revived", cell.cell_id)


async def rejoined(world: World, cell_id: int) -> RestoreReport:
    """Waits until a restored cell serves and all cells have repaired their references."""
    for _ in range(REJOIN_S_MAX):
        await asyncio.sleep(1)
        with suppress(RequestError):
            report = await rejoin.report(world.cells[cell_id].leader.cells, cell_id)
            if not report.restore.is_waiting and not report.repairing_cells:
                return report
    raise Violation(f"cell {cell_id} has not completed its restore")


async def findings(world: World) -> list[str]:
    """Returns what `kvctl check` finds between the cells. Raises RequestError."""
    return [": ".join(each[1:]) for cell in world.cells async for each in references.check(cell.leader.cells)]
