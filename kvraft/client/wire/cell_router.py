"""Direct routing: sends the requests of a user or group to the cell that owns it.

Every node serves every request, so a missing or stale shard map only costs a hop. The map is fetched in the
background, on the first request for user data and then periodically while there are such requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from google.protobuf.message import Message

from kvraft.client.errors import KvraftError
from kvraft.client.wire.attempts import is_retried
from kvraft.client.wire.background import BackgroundTask
from kvraft.client.wire.method import Method, ResponseT
from kvraft.client.wire.owners import has_owner
from kvraft.client.wire.status import UNIMPLEMENTED

if TYPE_CHECKING:
    from kvraft.client.wire.batch_stream import BatchStream
    from kvraft.client.wire.batches import WriteCall
    from kvraft.client.wire.cell_route import CellRoute
    from kvraft.client.wire.cell_table import CellTable
    from kvraft.client.wire.failover import Failover
    from kvraft.v1 import cell_pb2

REFRESH_S = 10.0
UNSHARDED_REFRESH_S = 60.0
RETRY_S = 1.0
FIRST_MAP_S = 1.0
"""Maximum time that a new receive stream waits for the first map."""


class CellRouter:
    """Keeps the shard map fresh. It loads the routing code only once the cluster is sharded."""

    __slots__ = ("_due_s", "_failover", "_fetch", "_fetched", "_is_closed", "_stream", "on_change", "table")

    def __init__(self, failover: Failover, stream: BatchStream) -> None:
        """`failover` and `stream` lead to the configured endpoints."""
        self._failover = failover
        self._stream = stream
        self._due_s = float("-inf")
        self._fetch = BackgroundTask("kvraft-shard-map", self._fetch_map, lambda _: self._fetched.set())
        self._fetched = asyncio.Event()
        self._is_closed = False
        self.table: CellTable | None = None
        """None until the cluster is known to be sharded."""
        self.on_change: Callable[[], None] = lambda: None
        """Called after the map has changed."""

    def add_write(self, call: WriteCall, now_s: float) -> BatchStream:
        """Queues a write and returns its stream. Raises ClientClosed."""
        if now_s >= self._due_s and call.command.HasField("user_data"):
            self.refresh(now_s)
        if self.table is not None:
            return self.table.add_write(call, now_s)
        self._stream.add(self._stream.writes, call, now_s)
        return self._stream

    def route_of(self, method: Method[ResponseT], request: Message) -> CellRoute | None:
        """Returns the route of a unary request, or None for the configured endpoints. Raises ClientClosed."""
        if not has_owner(method, request):
            return None
        self.refresh(self._failover.binding.check().time())
        return None if self.table is None else self.table.route_of(method, request)

    async def wait_for_map(self) -> None:
        """Waits briefly for the first attempt to fetch the map."""
        self.refresh(self._failover.binding.check().time())
        if not self._fetched.is_set():
            try:
                async with asyncio.timeout(min(FIRST_MAP_S, self._failover.timeout_s)):
                    await self._fetched.wait()
            except TimeoutError:
                self._fetched.set()

    def refresh(self, now_s: float) -> None:
        """Fetches the map in the background if it is due."""
        if now_s >= self._due_s and not self._is_closed:
            self._due_s = now_s + RETRY_S
            self._fetch.want()

    async def close(self) -> None:
        """Fails the writes in flight to cells and disconnects."""
        self._is_closed = True
        await self._fetch.stop()
        self._fetched.set()
        if self.table is not None:
            await self.table.close()

    async def _fetch_map(self) -> None:
        from kvraft.client.wire.cell_map import fetch_map

        # One attempt each: a background request must not change the endpoint in use.
        for endpoint in self._failover.endpoints:
            response = await fetch_map(endpoint)
            if not isinstance(response, KvraftError):
                self._use(response.shard_map)
                break
            if response.reason == UNIMPLEMENTED or not is_retried(response):
                break
        else:
            return
        interval_s = UNSHARDED_REFRESH_S if self.table is None else REFRESH_S
        self._due_s = asyncio.get_running_loop().time() + interval_s * self._failover.rng.uniform(0.8, 1.0)

    def _use(self, shard_map: cell_pb2.ShardMap) -> None:
        if self.table is None and shard_map.owners:
            from kvraft.client.wire.cell_table import CellTable

            self._stream.cell_id = 0  # it keeps the calls without an owner
            self.table = CellTable(self._failover, self._stream, lambda: self.on_change())  # noqa: PLW0108
        if self.table is not None:
            self.table.use(shard_map)
