"""Waiting for a cell that has no leader, or for a shard that is moving."""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from typing import TypeVar

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest, ReadRowsResponse
from kvraft.node.cells.router import PATIENCE_S
from kvraft.node.serving import Serving
from kvraft.storage.interfaces import StateReader

T = TypeVar("T")
TRANSIENT = (Reason.SHARD_MOVED, Reason.NO_LEADER, Reason.NOT_LEADER, Reason.SHUTTING_DOWN, Reason.DIVERGED)
"""Another attempt may succeed at another node or cell."""
_DELAY_S_MIN, _DELAY_S_MAX = 0.005, 0.05


def for_client(error: RequestError) -> RequestError:
    """Replaces an error that concerns shards or another cell's nodes, on which clients cannot act."""
    if error.reason not in TRANSIENT or error.reason is Reason.NO_LEADER:
        return error
    replaced = errors.no_leader(int(PATIENCE_S * 1_000))
    return replaced if error.applied == "no" else replaced.in_doubt()


class Retries:
    """The attempts of one call."""

    def __init__(self, node: Serving) -> None:
        self._node = node
        self.reset()

    def reset(self) -> None:
        """Starts again, after a success."""
        self._deadline_s: float | None = None
        self._delay_s = _DELAY_S_MIN

    def copy(self) -> Retries:
        """Returns independent attempts with the same deadline."""
        return copy(self)

    async def pause(self, error: RequestError) -> None:
        """Waits before the next attempt. Raises RequestError if there is to be none."""
        cells = self._node.cells
        self._deadline_s = self._deadline_s or cells.now_s() + PATIENCE_S
        if error.reason not in TRANSIENT or cells.now_s() >= self._deadline_s:
            raise for_client(error)
        if self._node.is_stopping:
            raise errors.shutting_down()
        if error.reason is not Reason.NOT_LEADER:
            await cells.refresh_map()
        await cells.wait(self._delay_s)
        self._delay_s = min(2 * self._delay_s, _DELAY_S_MAX)


async def read_anywhere(node: Serving, read: Callable[[StateReader], T]) -> T:
    """Like `Cells.read`, with an error on which clients can act."""
    try:
        return await node.cells.read(read)
    except RequestError as error:
        raise for_client(error) from None


async def read_home(node: Serving, row_keys: list[bytes]) -> ReadRowsResponse:
    """Reads rows of cell 0, and its revision, linearizably. Raises RequestError."""
    retries = Retries(node)
    while True:
        try:
            return await node.cells.read_rows(0, ReadRowsRequest(keys=row_keys))
        except RequestError as error:
            await retries.pause(error)
