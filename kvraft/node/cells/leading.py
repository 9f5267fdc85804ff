"""Runs the tasks of a cell's leader for as long as this node leads."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, Protocol

import structlog

from kvraft.api.errors import RequestError
from kvraft.machine.cells import directory, restores
from kvraft.node.cells import mover, references, rejoin, replicator
from kvraft.node.cells.cells import Cells
from kvraft.node.cells.courier import Courier
from kvraft.node.cells.local_node import LocalNode
from kvraft.node.protocols import levels
from kvraft.process.tasks import until_set
from kvraft.storage.errors import DamagedStateError

CHECK_S = 0.25
IDLE_S, LEASES_S, MEMBERS_S, REOPEN_S = 0.5, 0.5, 2.0, 0.5
_RETRY_S_MIN, _RETRY_S_MAX = 0.02, 1.0
_REVOCATION_RETRY_S_MAX = 0.1
"""A cell that returns accepts revoked tokens until the next attempt."""
_LOGGED_S = 10.0

_log = structlog.get_logger(__name__)
Step = Callable[[], Awaitable[bool]]
"""Does some work, and returns whether more may be ready. Raises RequestError."""


class CellNode(LocalNode, Protocol):
    """A node with its `Cells`."""

    cells: Cells


async def run(node: CellNode) -> None:
    """Starts and cancels tasks to match this node's role and the shard map, until it is cancelled. The
    exception of a task is raised here, and stops the node."""
    cells = node.cells
    tasks: dict[tuple[int, int, str], asyncio.Task[None]] = {}
    checks = asyncio.create_task(cells.identity.run())  # on every node
    try:
        while True:
            if checks.done():
                checks.result()
            is_leading = cells.is_sharded and node.knows_all_committed and node.refusal is None
            is_leading = is_leading and not cells.problem
            wanted = {}
            if cells.frames.streams:
                cells.frames.check()
            if is_leading:
                # After a restore of any cell, the tasks start again and forget what they have sent.
                generation = restores.generation(cells.state)
                wanted = {(node.term, generation, name): make for name, make in _tasks(cells).items()}
            for key, task in list(tasks.items()):
                if task.done():
                    task.result()
                if key not in wanted:
                    tasks.pop(key).cancel()
            for key, make in wanted.items():
                if key not in tasks:
                    tasks[key] = asyncio.create_task(make(key[-1]))
            await asyncio.sleep(CHECK_S if cells.is_sharded or cells.cell_id else 2 * CHECK_S)
    finally:
        cells.frames.close()
        for task in (checks, *tasks.values()):
            task.cancel()


def _tasks(cells: Cells) -> dict[str, Callable[[str], Coroutine[Any, Any, None]]]:
    """Returns a factory for each task that the leader should run, by the name that its log lines use."""
    state = cells.state
    tasks: dict[str, Callable[[str], Coroutine[Any, Any, None]]] = {}
    is_waiting = restores.is_waiting(state)
    if is_waiting:
        tasks["rejoining the cluster"] = partial(_repeat, cells, partial(rejoin.rejoin, cells), None)
    if not levels.is_served(cells.feature_level):
        return tasks
    tasks["moving shards in"] = partial(_repeat, cells, partial(mover.clean_up, cells), None)
    # A restored cell's data is out of date, so it sends none to other cells until it has rejoined.
    if is_waiting:
        return tasks
    if restores.generation(state):
        tasks["repairing references"] = partial(_repeat, cells, references.Repair(cells).step, None)
    tasks |= {
        "moving shards out": partial(_repeat, cells, partial(mover.send_shards, cells), None),
        "checking leases": partial(_repeat, cells, replicator.LeaseWatch(cells).poll, LEASES_S),
    }
    if cells.cell_id == 0:
        tasks["sending earlier keys"] = partial(_repeat, cells, replicator.EarlierKeys(cells).send, None)
    if rejoin.unknown_restores(cells):
        tasks["recording earlier restores"] = partial(_repeat, cells, partial(rejoin.catch_up, cells), None)
    for cell in directory.live_cells(cells.shard_map()):
        cell_id = cell.cell_id
        tasks[f"delivering to cell {cell_id}"] = partial(
            _repeat, cells, Courier(cells, cell_id).deliver, None, destination=cell_id
        )
        if cell_id != cells.cell_id:
            send = replicator.Revocations(cells, cell_id).send
            tasks[f"sending revocations to cell {cell_id}"] = partial(
                _repeat, cells, send, None, retry_s_max=_REVOCATION_RETRY_S_MAX
            )
        # Each pair of cells has one stream, which the lower ID opens.
        if cell_id > cells.cell_id:
            stream = partial(_stream_frames, cells, cell_id)
            tasks[f"streaming to cell {cell_id}"] = partial(_repeat, cells, stream, REOPEN_S)
        if cell_id != cells.cell_id and restores.incarnation_of(state, cells.cell_id):
            announce = rejoin.Announcement(cells, cell_id).send
            tasks[f"announcing the restore to cell {cell_id}"] = partial(_repeat, cells, announce, None)
        if cells.cell_id == 0:
            update = partial(replicator.update_members, cells, cell_id)
            tasks[f"listing the members of cell {cell_id}"] = partial(_repeat, cells, update, MEMBERS_S)
        if cells.cell_id == 0 and cell_id:
            replicate = replicator.Replicator(cells, cell_id).replicate
            tasks[f"updating cell {cell_id}"] = partial(_repeat, cells, replicate, None)
    return tasks


async def _stream_frames(cells: Cells, cell_id: int) -> bool:
    """Runs a stream until it ends. It outlives this task, so that it can carry its last results after an
    election. Its errors are not raised here: calls take its place, and report a cell that is down."""
    await asyncio.wait((cells.spawn(cells.links.stream_frames(cell_id)),))
    return False


async def _repeat(
    cells: Cells,
    step: Step,
    interval_s: float | None,
    name: str,
    *,
    retry_s_max: float = _RETRY_S_MAX,
    destination: int | None = None,
) -> None:
    """Runs a step forever, with exponential backoff after failures. An idle task sleeps for `interval_s` or,
    without one, waits for a change of the cell's state or an outbox entry for the cell `destination`."""
    retry_s, logged_s = _RETRY_S_MIN, -_LOGGED_S
    while True:
        # Taken before the step, so that a change during the step is not missed.
        changed = cells.changes if destination is None else cells.changes_for(destination)
        try:
            has_more = await step()
        except DamagedStateError as error:
            cells.report(error)
            return
        except RequestError as error:
            if retry_s >= _RETRY_S_MAX and cells.now_s() - logged_s >= _LOGGED_S:
                logged_s = cells.now_s()
                _log.warning("a cell task keeps failing", task=name, error=str(error))
            # Frozen shards wait for this task, so only a failure that persists slows it down.
            is_urgent = cells.has_frozen_shards and not restores.is_waiting(cells.state)
            await asyncio.sleep(max(_RETRY_S_MIN, retry_s / 10) if is_urgent else min(retry_s, retry_s_max))
            retry_s = min(2 * retry_s, _RETRY_S_MAX)
            continue
        if has_more:
            continue
        retry_s = _RETRY_S_MIN
        if interval_s is not None:
            await asyncio.sleep(interval_s)
            continue
        await until_set(changed, IDLE_S)
