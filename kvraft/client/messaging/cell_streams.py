"""The receive streams of a client with direct routing: one for each cell that has a receiving device."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING

from kvraft.client.errors import ClientClosed, KvraftError
from kvraft.client.messaging.receive_stream import Attachable, Event, ReceiveStream
from kvraft.client.wire.cell_router import CellRouter
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import LeaderTracker

if TYPE_CHECKING:
    from kvraft.client.wire.cell_route import CellRoute


class _CellLeader(LeaderTracker):
    """Follows the leader of a route, whose endpoints can change."""

    __slots__ = ("_route", "_used")

    def __init__(self, failover: Failover, route: CellRoute) -> None:
        super().__init__(failover)
        self._route = route
        self._used = route.leader

    async def find(self) -> Endpoint:
        self._route.check_if_due()
        await self._route.wait_for_probe()
        self._used = self._route.leader
        try:
            return await self._used.find()
        except KvraftError:
            self._route.suspect()
            raise

    def leave(self, endpoint: Endpoint) -> None:
        self._used.leave(endpoint)
        self._route.suspect()

    def is_direct(self) -> bool:
        return self._used.is_direct()

    def is_outdated(self) -> bool:
        self._route.check_if_due()
        return self._used is not self._route.leader

    def on_stall(self, endpoint: Endpoint, interrupt: Callable[[], object]) -> AbstractContextManager[None]:
        return self._used.on_stall(endpoint, interrupt)


class _RoutedStream(ReceiveStream):
    """A stream that passes a device on when its user belongs to another cell."""

    def __init__(
        self, failover: Failover, leader: LeaderTracker, router: CellRouter, root: CellStreams
    ) -> None:
        super().__init__(failover, leader)
        self._router = router
        self._root = root
        self._in_flight: set[int] = set()
        """Attachments without a response. They stay: arriving late, one would supersede its successor."""
        self._has_strays = False

    def add(self, device: Attachable) -> int:
        attachment_id = super().add(device)
        self._in_flight.add(attachment_id)
        return attachment_id

    def begin(self) -> None:
        super().begin()
        self._in_flight = set(self._devices)

    def take(self, event: Event, address: str) -> KvraftError | None:
        self._router.refresh(asyncio.get_running_loop().time())
        failure = super().take(event, address)
        if event.attachment_id in self._in_flight:
            self._in_flight.discard(event.attachment_id)
            if self._has_strays:
                self._pass_on(event.attachment_id)
        return failure

    def left(self) -> None:
        super().left()
        self._in_flight.clear()
        if self._has_strays:
            self.pass_on_strays()

    def pass_on_strays(self) -> None:
        """Moves the devices of other cells to their streams, now or once their attachment is confirmed."""
        self._has_strays = bool(self._in_flight)
        for attachment_id in self._devices.keys() - self._in_flight:
            self._pass_on(attachment_id)

    def _pass_on(self, attachment_id: int) -> None:
        device = self._devices.get(attachment_id)
        if device is None or self._root.is_detaching:
            return
        target = self._root.stream_of(device.user_id)
        if target is not self:
            self.remove(attachment_id)
            device.continue_on(target)


class CellStreams(_RoutedStream):
    """The stream to the configured endpoints, which also owns the streams to cells."""

    def __init__(self, failover: Failover, leader: LeaderTracker, router: CellRouter) -> None:
        super().__init__(failover, leader, router, self)
        self._streams: dict[int, _RoutedStream] = {}
        self._detaching = 0
        router.on_change = self._map_changed

    @property
    def is_detaching(self) -> bool:
        """Whether devices are being detached, and must therefore stay on their streams."""
        return self._is_closing or self._detaching > 0

    async def for_user(self, user_id: str) -> ReceiveStream:
        await self._router.wait_for_map()
        if self._is_closing:
            raise ClientClosed
        return self.stream_of(user_id)

    def stream_of(self, user_id: str) -> ReceiveStream:
        """Returns the stream for a user's devices, by the current map."""
        route = None if self._router.table is None else self._router.table.route_to(user_id)
        if route is None:
            return self
        if route.cell_id not in self._streams:
            leader = _CellLeader(self._failover, route)
            self._streams[route.cell_id] = _RoutedStream(self._failover, leader, self._router, self)
        return self._streams[route.cell_id]

    async def detach_all(self) -> None:
        self._detaching += 1
        try:
            if self._streams:
                await asyncio.gather(
                    super().detach_all(), *(each.detach_all() for each in self._streams.values())
                )
            else:
                await super().detach_all()
        finally:
            self._detaching -= 1

    def _map_changed(self) -> None:
        for stream in (self, *self._streams.values()):
            stream.pass_on_strays()
