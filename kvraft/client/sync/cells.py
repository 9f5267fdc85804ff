"""`client.cells` for code without an event loop."""

from __future__ import annotations

from kvraft.client.cells import Cells
from kvraft.client.sync.blocking import Blocking, blocking


class SyncCells(Blocking[Cells]):
    """`client.cells`: the methods of `Cells`, blocking."""

    __slots__ = ()

    shard_map = blocking(Cells.shard_map)
    list = blocking(Cells.list)
    add = blocking(Cells.add)
    rejoin = blocking(Cells.rejoin)
    last_restore = blocking(Cells.last_restore)
    drain = blocking(Cells.drain)
    remove = blocking(Cells.remove)
    move = blocking(Cells.move)
    abort = blocking(Cells.abort)
    label = blocking(Cells.label)
    label_shards = blocking(Cells.label_shards)
    usage = blocking(Cells.usage)
    hold = blocking(Cells.hold)
    wait_for_moves = blocking(Cells.wait_for_moves)
