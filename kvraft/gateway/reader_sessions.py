"""Sessions for devices that read their messages over SSE, so that they count as online.

The gateway opens the session with the reader's own token, on a lease of its own. It never replaces another
session: it waits until that one ends. Readers do not know the epoch, so the gateway substitutes it in
acknowledgements with epoch 0. Any gateway recognizes such a session by its `ADDRESS`.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import Any, NamedTuple

from google.protobuf.message import Message

from kvraft.api.operations import operations
from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError, PermissionDenied
from kvraft.client.users.session_watch import SessionEventKind, SessionWatch
from kvraft.proxy.backend import Caller
from kvraft.v1 import lease_pb2, message_pb2, session_pb2

ADDRESS = "kvraft:sse"
"""The `gateway_address` of these sessions."""
TTL_S = 15
"""How long a session outlives a gateway that crashed."""
PROBE_INTERVAL_S = 2.0
"""Interval of comments on such a stream. Over HTTP/1.1, only a write detects that the reader has left."""
_RENEWALS_PER_TTL = 3
_RETRY_S = 1.0
_RELEASE_TIMEOUT_S = 2.0
_ACKNOWLEDGE_ATTEMPTS = 3
_OPENINGS = (SessionEventKind.OPENED, SessionEventKind.REPLACED)
_METHODS = {
    method.name: method
    for module in (lease_pb2, message_pb2, session_pb2)
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}


async def _call(caller: Caller, request: Message, timeout_s: float | None = None) -> Any:
    return await caller.call(_METHODS[operations()[type(request)].name], request, timeout_s)


async def while_online(
    caller: Caller,
    request: message_pb2.PullMessagesRequest,
    events: AsyncGenerator[bytes, None],
    *,
    is_required: bool,
) -> AsyncGenerator[bytes, None]:
    """Yields `events` and keeps a session for the device meanwhile. A reader without permission to open one
    is refused if `is_required`, and otherwise reads without it. Raises KvraftError."""
    async with aclosing(events):
        first = await anext(events)  # validates the request and counts the stream against the policy
        session = _ReaderSession(caller, request.user_id, request.device_id)
        try:
            try:
                await session.start()
            except PermissionDenied:
                if is_required:
                    raise
            yield first
            del first
            async for event in events:
                yield event
        finally:
            await session.close()


class _Current(NamedTuple):
    """The session that a device has, whoever holds it."""

    epoch: int
    watch_revision: int
    """Its end is reported after this revision. In a sharded cluster it is cell 0's, unlike the epoch."""


class _ReaderSession:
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
        self._caller.allowance.check_method("OpenSession")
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
                await _call(self._caller, request, _RELEASE_TIMEOUT_S)

    async def _keep(self, current: _Current | None) -> None:
        """Renews the lease, and opens a session whenever the device has none."""
        while True:
            try:
                current = current or await self._open()
                async with asyncio.TaskGroup() as tasks:
                    renewing = tasks.create_task(self._renew())
                    await self._until_ended(current)
                    renewing.cancel()
            except* KvraftError:
                await asyncio.sleep(_RETRY_S)
            current = None

    async def _open(self) -> _Current:
        """Opens a session unless the device has one."""
        self._epoch = 0
        listed = await _call(self._caller, session_pb2.ListSessionsRequest(user_id=self._user_id))
        found = next((each for each in listed.sessions if each.device_id == self._device_id), None)
        if found is not None:
            # Continuing an earlier stream's session avoids a gap when a reader reconnects with a new token.
            self._lease_id = found.lease_id if found.gateway_address == ADDRESS else 0
            if await self._renew_once():
                self._epoch = found.epoch
            return _Current(found.epoch, listed.header.revision)
        if not await self._renew_once():
            granted = await _call(self._caller, lease_pb2.GrantLeaseRequest(ttl_ms=TTL_S * 1_000))
            self._lease_id = granted.lease.lease_id
        request = session_pb2.OpenSessionRequest(
            user_id=self._user_id,
            device_id=self._device_id,
            lease_id=self._lease_id,
            gateway_address=ADDRESS,
            mode=session_pb2.OPEN_MODE_FAIL_IF_OPEN,
        )
        self._epoch = int((await _call(self._caller, request)).session.epoch)
        return _Current(self._epoch, listed.header.revision)

    async def _renew(self) -> None:
        """Raises KvraftError if the lease is gone, which after a restore no session event reports."""
        while self._lease_id:
            await asyncio.sleep(TTL_S / _RENEWALS_PER_TTL)
            await _call(self._caller, lease_pb2.KeepAliveLeaseRequest(lease_id=self._lease_id))

    async def _renew_once(self) -> bool:
        """Returns whether there is a lease."""
        if self._lease_id:
            try:
                await _call(self._caller, lease_pb2.KeepAliveLeaseRequest(lease_id=self._lease_id))
            except KvraftError as error:
                if error.reason != Reason.LEASE_NOT_FOUND.name:
                    raise
                self._lease_id = 0
        return bool(self._lease_id)

    async def _until_ended(self, current: _Current) -> None:
        """Returns when a session ends or is replaced. The watch may first report earlier events."""
        failover, start = self._caller.way().failover, current.watch_revision + 1
        watch = SessionWatch(failover, user_ids=(self._user_id,), lease_id=0, from_revision=start)
        async with aclosing(watch.batches()) as batches:
            async for batch in batches:
                for event in batch.events:
                    # An opening shows that every earlier session has ended.
                    ended_epoch = event.session.epoch - (event.kind in _OPENINGS)
                    if event.session.device_id == self._device_id and ended_epoch >= current.epoch:
                        return


async def acknowledge(
    caller: Caller, request: message_pb2.AcknowledgeMessagesRequest, timeout_s: float | None
) -> Message:
    """Acknowledges with epoch 0 or, if the device has a reader's session, with its epoch. Raises
    KvraftError."""
    method, attempt = _METHODS["AcknowledgeMessages"], request
    for _ in range(_ACKNOWLEDGE_ATTEMPTS - 1):  # the session may change between two calls
        try:
            return await caller.call(method, attempt, timeout_s)
        except KvraftError as error:
            if error.reason != Reason.SESSION_SUPERSEDED.name:
                raise
            epoch = await _reader_epoch(caller, request, timeout_s)
            if epoch is None:
                raise
            attempt = _with_epoch(request, epoch)
    return await caller.call(method, attempt, timeout_s)


async def _reader_epoch(
    caller: Caller, request: message_pb2.AcknowledgeMessagesRequest, timeout_s: float | None
) -> int | None:
    """Returns the epoch of the device's reader session, 0 if it has no session, and None if it has another
    kind or the caller may not look."""
    lookup = session_pb2.GetSessionRequest(user_id=request.user_id, device_id=request.device_id)
    try:
        found: session_pb2.GetSessionResponse = await _call(caller, lookup, timeout_s)
    except PermissionDenied:
        return None
    except KvraftError as error:
        if error.reason != Reason.SESSION_NOT_FOUND.name:
            raise
        return 0
    return found.session.epoch if found.session.gateway_address == ADDRESS else None


def _with_epoch(
    request: message_pb2.AcknowledgeMessagesRequest, epoch: int
) -> message_pb2.AcknowledgeMessagesRequest:
    """The cluster remembers the refusal under the request's ID, so the new request gets a derived key."""
    changed = message_pb2.AcknowledgeMessagesRequest()
    changed.CopyFrom(request)
    changed.epoch = epoch
    changed.ClearField("request_id")
    if key := request.request_id.idempotency_key:
        changed.request_id.idempotency_key = hashlib.sha256(b"%d:%s" % (epoch, key)).hexdigest().encode()
    return changed
