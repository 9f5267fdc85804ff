"""Long polling of the push feed and the change feed, of which each cell has a part."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from typing import TypeVar

from kvraft.api import errors
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest
from kvraft.machine import shards
from kvraft.node.serving import Serving
from kvraft.rpc.core.meters import idle
from kvraft.storage.interfaces import StateReader

POLL_S = 0.05
"""How often a waiting call reads the local feed. Polling keeps wake-ups out of the send path."""
OTHER_CELLS_TURNS = 4
"""The feeds of other cells are read at every fourth poll."""

T = TypeVar("T")
Range = tuple[bytes, bytes]


async def poll(
    node: Serving,
    ready: Callable[[StateReader], Range],
    lease: Callable[[], Awaitable[T | None]],
    *,
    wait_s: float,
    has_request_id: bool = False,
) -> T | None:
    """Calls `lease` whenever a cell has a row in the index range that `ready` returns, until it returns
    something. Returns None when the wait is over. Raises RequestError.

    An idle worker writes nothing, unless it may be retrying a request that has a stored response."""
    loop = asyncio.get_running_loop()
    ends_at_s = loop.time() + wait_s
    await node.fresh()
    for turn in itertools.count():
        await node.cells.read_turns.take()
        is_over, index = loop.time() >= ends_at_s, ready(node.state)
        is_ready = next(shards.served(node.state).scan(*index), None) is not None
        if not is_ready and node.cells.is_sharded and (is_over or turn % OTHER_CELLS_TURNS == 0):
            is_ready = await _is_ready_elsewhere(node, index)
        response = await lease() if is_ready or (is_over and has_request_id) else None
        if response is not None or is_over:
            return response
        with idle():
            await asyncio.sleep(POLL_S)
        if node.is_stopping:
            break
        if (refusal := node.cells.node_refusal) is not None:
            raise refusal
    raise errors.shutting_down()


async def _is_ready_elsewhere(node: Serving, index: Range) -> bool:
    """Returns whether another cell has a row in a range. A cell that does not respond has none."""
    cells = node.cells

    async def is_ready(cell_id: int) -> bool:
        request = ReadRowsRequest(ranges=[{"start": index[0], "end": index[1], "limit": 1}])
        response = await cells.optional(cell_id, lambda: cells.read_rows(cell_id, request))
        return response is not None and bool(response.pages[0].rows)

    others = set(cells.shard_map().owners) - {cells.cell_id}
    tasks = [asyncio.create_task(is_ready(cell_id)) for cell_id in others]
    try:
        for task in asyncio.as_completed(tasks):
            if await task:
                return True
        return False
    finally:
        for each in tasks:
            each.cancel()
