"""PushService: push tokens, and long polling of the push feed, on any node."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from typing import Any

from google.protobuf.message import Message

from kvraft.api import errors
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest
from kvraft.machine.users.queues import push_feed
from kvraft.node.serving import Serving
from kvraft.rpc.context import Context
from kvraft.rpc.header import ResponseHeaders
from kvraft.rpc.meters import idle
from kvraft.rpc.users.checks import check_device_id, check_user_id
from kvraft.rpc.users.push_requests import check_lease
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.v1 import push_pb2

POLL_S = 0.05
"""How often a waiting call reads the local feed. Polling keeps wake-ups out of the send path."""
OTHER_CELLS_TURNS = 4
"""The feeds of other cells are read at every fourth poll."""


class PushServicer(UserService):
    """Serves the push feed of one node."""

    def __init__(
        self, node: Serving, headers: ResponseHeaders, write: Callable[[Message], Awaitable[Any]]
    ) -> None:
        """`write` serves requests that are one command of the log."""
        super().__init__(node, headers)
        self._write = write

    async def ListPushTokens(
        self, request: push_pb2.ListPushTokensRequest, _context: Context
    ) -> push_pb2.ListPushTokensResponse:
        check_user_id("user_id", request.user_id)
        if request.device_id:
            check_device_id("device_id", request.device_id)
        state = await self._fresh(request.consistency, request.min_revision)
        user_of(state, request.user_id)
        response = push_pb2.ListPushTokensResponse(header=self._header())
        for device_id, row in push_feed.of_user(state, request.user_id):
            if request.device_id in ("", device_id):
                response.tokens.add(device_id=device_id, token=row.token, pending=bool(row.create_ms))
        return response

    async def LeasePushEntries(
        self, request: push_pb2.LeasePushEntriesRequest, _context: Context
    ) -> push_pb2.LeasePushEntriesResponse:
        check_lease(request)
        loop = asyncio.get_running_loop()
        ends_at_s = loop.time() + request.wait.ToMilliseconds() / 1_000
        is_numbered = request.HasField("request_id")
        await self._node.fresh()
        for turn in itertools.count():
            is_over = loop.time() >= ends_at_s
            is_ready = next(push_feed.ready(self._node.state), None) is not None
            if not is_ready and self._node.cells.is_sharded and (is_over or turn % OTHER_CELLS_TURNS == 0):
                is_ready = await self._is_ready_elsewhere()
            # An idle worker writes nothing, unless it may be retrying a request that has a stored response.
            if is_ready or (is_over and is_numbered):
                response: push_pb2.LeasePushEntriesResponse = await self._write(request)
                # A request ID can be used once, even if another worker was faster.
                if response.entries or is_over or is_numbered:
                    return response
            elif is_over:
                return push_pb2.LeasePushEntriesResponse(header=self._header())
            with idle():
                await asyncio.sleep(POLL_S)
            if self._node.is_stopping:
                break
        raise errors.shutting_down()

    async def _is_ready_elsewhere(self) -> bool:
        """Returns whether the feed of another cell has an entry. A cell that does not respond has none."""
        cells = self._node.cells
        start, end = push_feed.READY

        async def is_ready(cell_id: int) -> bool:
            request = ReadRowsRequest(ranges=[{"start": start, "end": end, "limit": 1}])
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
