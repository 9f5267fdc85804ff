"""Keeps the lease of a connected gateway alive, and closes the sessions whose devices have left.

A device may leave while its gateway has no stream to this cell, or its CloseSession may be lost in a
failover. The lease outlives both, so a sweep compares its sessions with the connected devices.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from contextvars import Context
from itertools import count, islice

from kvraft.api.errors import RequestError
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.users.accounts import sessions as session_rows
from kvraft.machine.users.core.keys import BY_GATEWAY
from kvraft.node.serving import Serving
from kvraft.rpc.core.failures import request_error_of
from kvraft.rpc.devices import sessions
from kvraft.rpc.devices.device import Device
from kvraft.v1.session_pb2 import CloseSessionRequest

RENEWAL_INTERVAL_S = sessions.LEASE_TTL_MS / 3_000
"""A third of the TTL, so that the lease survives a failed renewal."""
SWEEP_INTERVAL_S = 5.0
"""A session is closed if two consecutive sweeps find it without a device."""
SESSIONS_AT_ONCE = 200
_RETRY_S = 0.5


class Gateway:
    """The devices of one gateway on this node. It usually has one stream, and briefly two."""

    def __init__(self, node: Serving, lease_id: int) -> None:
        self._node = node
        self.lease_id = lease_id
        self.devices: dict[int, Device] = {}
        """By handle."""
        self.streams = 0
        self.stream_numbers = count()
        self._closing: list[CloseSessionRequest] = []
        self._closer: asyncio.Task[None] | None = None
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Begins the renewals and sweeps. Called once a device was authenticated."""
        if not self._tasks:
            loop = asyncio.get_running_loop()
            self._tasks = [
                loop.create_task(each, context=Context()) for each in (self._renew(), self._sweep())
            ]

    def stop(self) -> None:
        """Lets the lease expire."""
        for task in self._tasks:
            task.cancel()

    def close_session(self, user_id: str, device_id: str, epoch: int) -> None:
        """Closes a session in the background, batched with others. The epoch protects a newer session."""
        self._closing.append(CloseSessionRequest(user_id=user_id, device_id=device_id, epoch=epoch))
        if self._closer is None or self._closer.done():
            self._closer = asyncio.get_running_loop().create_task(self._close(), context=Context())

    async def _close(self) -> None:
        while self._closing:
            batch, self._closing = self._closing[:SESSIONS_AT_ONCE], self._closing[SESSIONS_AT_ONCE:]
            command = Command(list={"commands": [{"user_data": {"close_session": each}} for each in batch]})
            with suppress(RequestError):  # a sweep finds them again
                await self._node.write(command.SerializeToString(), grows_state=False)

    async def _renew(self) -> None:
        clock = asyncio.get_running_loop().time
        while True:
            due_s = clock() + RENEWAL_INTERVAL_S  # the TTL also runs while slow disks commit the renewal
            try:
                await sessions.renew(self._node, self.lease_id)
            except RequestError:
                await asyncio.sleep(_RETRY_S)
            else:
                await asyncio.sleep(due_s - clock())

    async def _sweep(self) -> None:
        """Closes the sessions that have no device in two consecutive sweeps. After only one, the device may
        be about to resume its handle."""
        suspects: dict[tuple[str, str], int] = {}
        while True:
            await asyncio.sleep(SWEEP_INTERVAL_S)
            try:
                suspects, earlier = await self._without_device(), suspects
            except Exception as error:  # noqa: BLE001 - reported, and the next sweep tries again
                request_error_of(error, self._node.fail, "Multiplex")
                continue
            for device, epoch in suspects.items():
                if earlier.get(device) == epoch:
                    self.close_session(*device, epoch)

    async def _without_device(self) -> dict[tuple[str, str], int]:
        """Returns the epochs of the lease's sessions that have no device here."""
        node, found, after = self._node, dict[tuple[str, str], int](), None
        connected = {(each.user_id, each.device_id) for each in self.devices.values()}
        while page := list(
            islice(session_rows.indexed(node.state, BY_GATEWAY, self.lease_id, after), SESSIONS_AT_ONCE)
        ):
            for device in page:
                if device not in connected and (session := session_rows.find(node.state, *device)):
                    found[device] = session.epoch
            after = page[-1]
            await asyncio.sleep(0)
        if found:  # some may have resumed meanwhile
            for each in self.devices.values():
                found.pop((each.user_id, each.device_id), None)
        return found
