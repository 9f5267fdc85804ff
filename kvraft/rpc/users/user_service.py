"""The base of the services for user data: consistent reads, within one cell or across cells."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Set
from typing import TypeVar

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import row_pb2
from kvraft.machine.users.core import pending_effects
from kvraft.machine.users.core.rows import find_user
from kvraft.node.serving import Serving
from kvraft.rpc.core.freshness import SHARD, check_served, until_fresh
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import common_pb2

T = TypeVar("T")
NextSlice = Callable[[], Awaitable[None]]
"""`UserService._next_slice`."""
_PENDING_POLL_S, _PENDING_POLLS_MAX = 0.1, 30


class UserService:
    """The base of the servicers of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self._node = node
        self._headers = headers

    async def _fresh(self, consistency: int, min_revision: int, page_revision: int = 0) -> StateReader:
        """Waits for the consistency level (`until_fresh`) and for a read turn, and returns the state. The
        caller must read it before its next await. Raises RequestError."""
        await until_fresh(self._node, consistency, min_revision, page_revision)
        await self._node.cells.read_turns.take()
        # The shard may have moved away while the read waited for its turn.
        check_served(self._node)
        return self._node.state

    async def _next_slice(self) -> None:
        """Yields to the event loop between two slices of a long read. Without a read turn, the slices of all
        such reads would add up in each iteration."""
        await asyncio.sleep(0)
        await self._node.cells.read_turns.take()

    async def _await_few_pending(self, user_id: str) -> None:
        """Waits up to 3 s while a backup holds back many of a user's effects. A read applies them all in
        memory, which would stall the node."""
        for _ in range(_PENDING_POLLS_MAX):
            if not pending_effects.are_many(self._node.state, user_id):
                return
            await asyncio.sleep(_PENDING_POLL_S)

    async def _read(self, read: Callable[[StateReader], T]) -> T:
        """Runs a read of a fresh state that may need rows of other cells. It may run several times."""
        return await self._node.cells.read(read)

    async def _read_available(self, read: Callable[[StateReader, Set[int]], T]) -> T:
        """Like `_read`, but `read` also receives the unavailable shards, whose rows appear absent."""

        def checked(state: StateReader, unavailable: Set[int]) -> T:
            if SHARD.get() in unavailable:  # the request's own shard has left meanwhile
                raise RequestError.of(Reason.SHARD_MOVED)
            return read(state, unavailable)

        return await self._node.cells.read_available(checked)

    def _header(self) -> common_pb2.ResponseHeader:
        """Returns a response header with the current revision."""
        return self._headers.at(self._node.revision)


def user_of(state: StateReader, user_id: str) -> row_pb2.UserRow:
    """Returns the row of a user. Raises RequestError if there is none."""
    found = find_user(state, user_id)
    if found is None:
        raise RequestError.of(Reason.USER_NOT_FOUND)
    return found[0]
