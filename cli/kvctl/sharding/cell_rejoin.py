"""Waits for a restored cell to rejoin, and reports what it has lost."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import suppress

from kvctl import library
from kvctl.printing.output import warn
from kvctl.sharding.shard_plan import ids_text
from kvraft.api.shard_ranges import format_ranges
from kvraft.api.upgrades import SERVED_LEVEL

POLL_S, REMINDER_S = 0.2, 10.0
CHECKS_S = 15.0
"""How long the cluster may take to find that the cell's earlier nodes are down."""


def check_reachable(client: library.SyncClient) -> None:
    """Fails within --timeout if no node responds; the approval would wait `CHECKS_S` longer."""
    with suppress(library.PermissionDenied):
        client.cluster.status()


def wait(
    client: library.SyncClient, cell_id: int, incarnation: int, approve: Callable[[], object]
) -> library.CellRestore:
    """Returns once the cell serves and every available cell has repaired its references, or once only a
    finalization is missing for that."""
    reminder_s = time.monotonic() + REMINDER_S
    while True:
        restore = None
        with suppress(library.Unavailable, library.DeadlineExceeded):
            restore = client.cells.last_restore(cell_id)
        if restore is not None and (restore.waiting or restore.incarnation < incarnation):
            restore = None
        if restore is not None and (not restore.repairing_cell_ids or needs_finalization(client)):
            return restore
        if time.monotonic() >= reminder_s:
            with suppress(library.Unavailable, library.DeadlineExceeded):
                if restore is None:
                    approve()  # its leader may have changed
                down = [each.cell.cell_id for each in client.cells.list() if each.error]
                if restore is not None and down:
                    return restore  # the repair needs them
                _remind(cell_id, restore, [each for each in down if each != cell_id])
            reminder_s = time.monotonic() + REMINDER_S
        time.sleep(POLL_S)


def needs_finalization(client: library.SyncClient) -> bool:
    """Returns whether a cell is known to be below the feature level from which it serves and repairs."""
    with suppress(library.Unavailable, library.DeadlineExceeded):
        return any(0 < each.feature_level < SERVED_LEVEL for each in client.cells.list())
    return False


def _remind(cell_id: int, restore: library.CellRestore | None, down: list[int]) -> None:
    if restore is not None:
        warn(f"cell {cell_id} is available; cells still repairing: {ids_text(restore.repairing_cell_ids)}")
    elif down:
        warn(f"cell {cell_id} is waiting; start or rejoin the unavailable cells: {ids_text(down)}")
    else:
        warn(f"cell {cell_id} is still rejoining")


def report(restore: library.CellRestore) -> Iterator[str]:
    """Yields the lines for a cell that has rejoined."""
    cell_id, since = restore.cell_id, restore.state_time.isoformat(timespec="seconds")
    yield f"cell {cell_id} has rejoined as incarnation {restore.incarnation}"
    yield f"lost: the changes in cell {cell_id} after {since}"
    for each in restore.losses:
        if each.counted:
            counts = (
                f"{each.received_effects:,} effects received from it and {each.sent_effects:,} sent to it"
            )
            yield f"  with cell {each.cell_id}: {counts}"
        else:
            yield f"  with cell {each.cell_id}: not counted, because it was unavailable or restored too"
    if restore.empty_shards:
        yield f"lost: all data of the shards {format_ranges(restore.empty_shards)}"
    if restore.released_shards:
        yield f"shards that had moved away, and stay there: {format_ranges(restore.released_shards)}"
    yield f"users erased again by the records of other cells: {restore.erased_users:,}"
    repairs = ", ".join(f"{kind} {count:,}" for kind, count in restore.repairs.items())
    yield f"repaired: {repairs or 'nothing'}"
    if restore.repairing_cell_ids:
        yield f"cells that finish the repair once all are serving: {ids_text(restore.repairing_cell_ids)}"
