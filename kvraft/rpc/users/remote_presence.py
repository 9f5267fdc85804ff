"""The users of a WatchPresence call whom other cells serve: one forwarded watch for each cell."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from copy import copy

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.users.accounts.presence import Presence
from kvraft.node.cells.retry import Retries
from kvraft.node.serving import Serving
from kvraft.rpc.cells.proxy import Proxy
from kvraft.rpc.cells.tunneled import is_tunneled
from kvraft.v1 import session_pb2

_WATCH = session_pb2.DESCRIPTOR.services_by_name["SessionService"].methods_by_name["WatchPresence"]


class RemotePresence:
    """Follows users from cell to cell, until they arrive in this one. Must be closed."""

    def __init__(self, node: Serving, proxy: Proxy, viewer_id: str, mark: Callable[[str], None]) -> None:
        """`mark` is called for a user whose presence may have changed."""
        self._node = node
        self._proxy = proxy
        self._viewer_id = viewer_id
        self._mark = mark
        self._tasks: set[asyncio.Task[None]] = set()
        self._failure: Exception | None = None
        self.seen: dict[str, Presence | None] = {}
        """The users that are followed; None until their cell has responded."""

    def follow(self, user_ids: Iterable[str]) -> None:
        """Follows those users whom this cell does not serve. Raises what has ended a forwarded watch."""
        if self._failure is not None:
            raise self._failure
        serves = self._node.cells.serves
        if added := [each for each in user_ids if each not in self.seen and not serves(each)]:
            if is_tunneled():
                raise RequestError.of(Reason.SHARD_MOVED)
            self._start(added, Retries(self._node.cells))

    def close(self) -> None:
        """Ends the forwarded watches."""
        for task in self._tasks:
            task.cancel()

    def _start(self, user_ids: list[str], retries: Retries) -> None:
        cells, by_cell = self._node.cells, dict[int, list[str]]()
        for user_id in user_ids:
            if cells.serves(user_id):
                self.seen.pop(user_id, None)
                self._mark(user_id)
            else:
                self.seen[user_id] = None
                by_cell.setdefault(cells.owner_of(user_id), []).append(user_id)
        for cell_id, each in by_cell.items():
            task = asyncio.create_task(self._run(cell_id, each, copy(retries)))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _run(self, cell_id: int, user_ids: list[str], retries: Retries) -> None:
        try:
            try:
                await self._watch(cell_id, user_ids, retries)
                raise RequestError.of(Reason.SHARD_MOVED)
            except RequestError as error:
                await retries.back_off(error)
            self._start(user_ids, retries)
        except Exception as error:  # noqa: BLE001 - ends the client's call
            self._failure = error
            self._mark(user_ids[0])

    async def _watch(self, cell_id: int, user_ids: list[str], retries: Retries) -> None:
        if cell_id == self._node.cells.cell_id:
            return  # their shards are frozen, or still arriving
        request = session_pb2.WatchPresenceRequest(viewer_id=self._viewer_id, user_ids=user_ids)
        async with self._proxy.open(cell_id, _WATCH, request) as forwarded:
            async for response in forwarded.responses():
                retries.reset()
                for each in response.presences:
                    self.seen[each.user_id] = Presence(each.online, each.last_seen_day.ToMilliseconds())
                    self._mark(each.user_id)
