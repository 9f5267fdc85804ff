"""The session of an SSE reader on a lease of its own, in cell 0.

It serves users whose leader this gateway cannot reach directly.
"""

from __future__ import annotations

import asyncio
import random
from contextlib import aclosing, suppress
from typing import Any, NamedTuple

from kvraft.api.addresses import READER_ADDRESS
from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError, PermissionDenied
from kvraft.client.users.session_results import SessionEventKind
from kvraft.client.users.session_watch import SessionWatch
from kvraft.proxy.backend import Caller
from kvraft.v1 import lease_pb2, session_pb2

TTL_S = 15
"""How long a session outlives a gateway that crashed."""
_RENEWALS_PER_TTL = 3
_RETRY_S = (1.0, 8.0)
_RELEASE_TIMEOUT_S = 2.0
_OPENINGS = (SessionEventKind.OPENED, SessionEventKind.REPLACED)


class _Current(NamedTuple):
    """The session that a device has, whoever holds it."""

    epoch: int
    watch_revision: int
    """Its end is reported after this revision. In a sharded cluster it is cell 0's, unlike the epoch."""


class ReaderSession:
    """The lease and session of one stream."""

    __slots__ = ("_caller", "_device_id", "_epoch", "_lease_id", "_task", "_user_id")

    def __init__(self, caller: Caller, user_id: str, device_id: str) -> None:
        self._caller = caller
        self._user_id = user_id
        self._device_id = device_id
        self._lease_id = 0
        self._epoch = 0
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Makes the first attempt, and continues in the background. Raises PermissionDenied. Other errors
        are retried, because a reader must be able to drain its queue, for example when the disk is full."""
        try:
            current = await self._open()
        except PermissionDenied:
            raise
        except KvraftError:
            current = None
        self._task = asyncio.create_task(self._keep(current))

    async def close(self) -> None:
        """Closes the session. If that fails, it expires with the lease."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))
        if self._epoch:
            request = session_pb2.CloseSessionRequest(
                user_id=self._user_id, device_id=self._device_id, epoch=self._epoch
            )
            with suppress(KvraftError):
                await self._caller.call(request, _RELEASE_TIMEOUT_S)

    async def _keep(self, current: _Current | None) -> None:
        """Renews the lease, and opens a session whenever the device has none."""
        delay_s = _RETRY_S[0]
        while True:
            try:
                current = current or await self._open()
                delay_s = _RETRY_S[0]
                async with asyncio.TaskGroup() as tasks:
                    renewing = tasks.create_task(self._renew())
                    await self._until_ended(current)
                    renewing.cancel()
            except* KvraftError:
                await asyncio.sleep(delay_s * random.uniform(0.5, 1.0))
                delay_s = min(2 * delay_s, _RETRY_S[1])
            current = None

    async def _open(self) -> _Current:
        """Opens a session unless the device has one."""
        self._epoch = 0
        listed: Any = await self._caller.call(session_pb2.ListSessionsRequest(user_id=self._user_id))
        found = next((each for each in listed.sessions if each.device_id == self._device_id), None)
        if found is not None:
            # Continuing an earlier stream's session avoids a gap when a reader reconnects with a new token.
            self._lease_id = found.lease_id if found.gateway_address == READER_ADDRESS else 0
            if await self._renew_once():
                self._epoch = found.epoch
            return _Current(found.epoch, listed.header.revision)
        if not await self._renew_once():
            granted: Any = await self._caller.call(lease_pb2.GrantLeaseRequest(ttl_ms=TTL_S * 1_000))
            self._lease_id = granted.lease.lease_id
        request = session_pb2.OpenSessionRequest(
            user_id=self._user_id,
            device_id=self._device_id,
            lease_id=self._lease_id,
            gateway_address=READER_ADDRESS,
            mode=session_pb2.OPEN_MODE_FAIL_IF_OPEN,
        )
        opened: Any = await self._caller.call(request)
        self._epoch = opened.session.epoch
        return _Current(self._epoch, listed.header.revision)

    async def _renew(self) -> None:
        """Raises KvraftError if the lease is gone, which after a restore no session event reports."""
        while self._lease_id:
            await asyncio.sleep(TTL_S / _RENEWALS_PER_TTL)
            await self._caller.call(lease_pb2.KeepAliveLeaseRequest(lease_id=self._lease_id))

    async def _renew_once(self) -> bool:
        """Returns whether there is a lease."""
        if self._lease_id:
            try:
                await self._caller.call(lease_pb2.KeepAliveLeaseRequest(lease_id=self._lease_id))
            except KvraftError as error:
                if error.reason != Reason.LEASE_NOT_FOUND.name:
                    raise
                self._lease_id = 0
        return bool(self._lease_id)

    async def _until_ended(self, current: _Current) -> None:
        """Returns when a session ends or is replaced. The watch may first report earlier events."""
        failover, start = self._caller.route().failover, current.watch_revision + 1
        watch = SessionWatch(failover, user_ids=(self._user_id,), lease_id=0, from_revision=start)
        async with aclosing(watch.batches()) as batches:
            async for batch in batches:
                for event in batch.events:
                    # An opening shows that every earlier session has ended.
                    ended_epoch = event.session.epoch - (event.kind in _OPENINGS)
                    if event.session.device_id == self._device_id and ended_epoch >= current.epoch:
                        return
