"""Devices of users, who of them is connected where, and who is online; and gateways: processes that hold the
connections of devices, and with one lease all their sessions."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Sequence
from functools import partial
from types import TracebackType
from typing import Self

from kvraft.client.arguments import checked, ignores_removed
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.leases.leases import HeldLease, Leases
from kvraft.client.listing import Listing, whole_list
from kvraft.client.releases import Releases
from kvraft.client.users.commands import write
from kvraft.client.users.presence_watch import PresenceWatch
from kvraft.client.users.session_probe import SessionProbe
from kvraft.client.users.session_results import (
    OPEN_MODE_NUMBERS,
    CloseSessionResult,
    DeviceList,
    GetSessionResult,
    OpenMode,
    OpenSessionResult,
    PresenceResult,
    RegisterDeviceResult,
    RemoveDeviceResult,
    RevokeSessionsResult,
    Session,
    SessionPage,
)
from kvraft.client.users.session_watch import SessionWatch
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import rpc
from kvraft.client.wire.pipeline import Pipeline
from kvraft.v1 import session_pb2


@checked
class Sessions:
    """`client.sessions`: devices, sessions and presence. Methods raise NotFound (USER_NOT_FOUND,
    DEVICE_NOT_FOUND, SESSION_NOT_FOUND) or another KvraftError."""

    __slots__ = ("_failover", "_leases", "_pipeline", "_releases")

    def __init__(self, failover: Failover, pipeline: Pipeline, leases: Leases, releases: Releases) -> None:
        self._failover = failover
        self._pipeline = pipeline
        self._leases = leases
        self._releases = releases

    # --- devices ------------------------------------------------------------------------------

    async def register_device(self, user_id: str, device_id: str, *, label: str = "") -> RegisterDeviceResult:
        """Registers a device (ID: 1 to 64 bytes) and creates the user (ID: 1 to 64 bytes) if necessary. For
        an existing device, updates the label (at most 64 bytes). Raises ResourceExhausted (TOO_MANY_DEVICES)
        above 6 devices per user."""
        request = session_pb2.RegisterDeviceRequest(user_id=user_id, device_id=device_id, label=label)
        header, response = await write(self._pipeline, "register_device", request)
        return RegisterDeviceResult.of(response, header)

    async def list_devices(self, user_id: str, *, consistency: Consistency = LINEARIZABLE) -> DeviceList:
        """Lists a user's devices."""
        request = session_pb2.ListDevicesRequest(user_id=user_id, **consistency_fields(consistency))
        response = await self._failover.call(rpc(session_pb2.ListDevicesResponse), request)
        return DeviceList.of(response)

    async def remove_device(self, user_id: str, device_id: str) -> RemoveDeviceResult:
        """Logs a device out, and removes it with its queue and its dead letters. Raises FailedPrecondition
        (LAST_DEVICE) if it is the user's last one."""
        request = session_pb2.RemoveDeviceRequest(user_id=user_id, device_id=device_id)
        header, response = await write(self._pipeline, "remove_device", request)
        return RemoveDeviceResult.of(response, header)

    # --- sessions -----------------------------------------------------------------------------

    async def open(
        self,
        user_id: str,
        device_id: str,
        lease_id: int,
        *,
        gateway_address: str = "",
        mode: OpenMode = OpenMode.TAKE_OVER,
        info: bytes = b"",
    ) -> OpenSessionResult:
        """Opens a device's session, attached to a lease; see also `gateway`. `gateway_address` (at most 255
        bytes) and `info` (at most 1,024 bytes) are application-defined. Raises FailedPrecondition
        (LEASE_EXPIRED) or, with FAIL_IF_OPEN, AlreadyExists (SESSION_OPEN)."""
        request = session_pb2.OpenSessionRequest(
            user_id=user_id,
            device_id=device_id,
            lease_id=lease_id,
            gateway_address=gateway_address,
            mode=OPEN_MODE_NUMBERS[mode],
            info=info,
        )
        header, response = await write(self._pipeline, "open_session", request)
        return OpenSessionResult.of(response, header)

    async def close(
        self, user_id: str, device_id: str, epoch: int, *, audit: bool = False
    ) -> CloseSessionResult:
        """Closes a session unless it has already ended or been replaced. `audit` writes an audit entry for
        any caller."""
        request = session_pb2.CloseSessionRequest(
            user_id=user_id, device_id=device_id, epoch=epoch, audit=audit
        )
        header, response = await write(self._pipeline, "close_session", request)
        return CloseSessionResult.of(response, header)

    @ignores_removed
    async def revoke(self, user_id: str, device_id: str = "") -> RevokeSessionsResult:
        """Logs a user out on one or all devices: closes the sessions and revokes the tokens issued so far.
        Queues are kept. After the logout of one device, the others refresh their tokens."""
        # Feature level 8 needs `stolen` to cover tokens without a `dev` claim.
        request = session_pb2.RevokeSessionsRequest(user_id=user_id, device_id=device_id, stolen=True)
        # Not batched: the node may hold the response for a second, which would delay other writes.
        request.request_id.idempotency_key = os.urandom(16)
        response = await self._failover.attempts().call(rpc(session_pb2.RevokeSessionsResponse), request)
        return RevokeSessionsResult.of(response)

    async def get(
        self, user_id: str, device_id: str, *, consistency: Consistency = LINEARIZABLE
    ) -> GetSessionResult:
        """Returns a device's current session."""
        request = session_pb2.GetSessionRequest(
            user_id=user_id, device_id=device_id, **consistency_fields(consistency)
        )
        response = await self._failover.call(rpc(session_pb2.GetSessionResponse), request)
        return GetSessionResult.of(response)

    async def list(
        self,
        *,
        user_id: str = "",
        lease_id: int = 0,
        page_size: int = 50,
        page_token: str = "",
        consistency: Consistency = LINEARIZABLE,
        allow_partial: bool = False,
    ) -> SessionPage:
        """Lists the sessions of either a user or a lease. Returns up to `page_size` (1 to 1,000) items; pass
        the result's `next_page_token` as `page_token` to continue. With `allow_partial`, a list of a lease
        skips unavailable cells instead of raising Unavailable."""
        request = session_pb2.ListSessionsRequest(
            page_size=page_size,
            page_token=page_token,
            allow_partial=allow_partial,
            **consistency_fields(consistency),
        )
        if (user_id != "") == (lease_id != 0):
            raise ValueError("pass either a user_id or a lease_id")
        if user_id:
            request.user_id = user_id
        else:
            request.lease_id = lease_id
        response = await self._failover.call(rpc(session_pb2.ListSessionsResponse), request)
        return SessionPage.of(response)

    def all(self, lease_id: int, *, consistency: Consistency = LINEARIZABLE) -> Listing[Session]:
        """Iterates over all sessions of a lease."""
        read = partial(self.list, lease_id=lease_id, consistency=consistency)
        return whole_list(read, lambda page: page.sessions)

    def watch(
        self, *, user_ids: Sequence[str] = (), lease_id: int = 0, from_revision: int = 0
    ) -> SessionWatch:
        """Watches the sessions of either 1 to 1,000 users or a lease, starting at `from_revision` (default:
        now). Raises ValueError unless exactly one of `user_ids` and `lease_id` is set."""
        if bool(user_ids) == bool(lease_id):
            raise ValueError("pass either user_ids or a lease_id")
        return SessionWatch(
            self._failover,
            user_ids=tuple(user_ids),
            lease_id=lease_id,
            from_revision=from_revision,
        )

    async def presence(
        self, viewer_id: str, user_ids: Sequence[str], *, consistency: Consistency = LINEARIZABLE
    ) -> PresenceResult:
        """Returns the presence of 1 to 100 users, as visible to the viewer."""
        request = session_pb2.GetPresenceRequest(
            viewer_id=viewer_id, user_ids=user_ids, **consistency_fields(consistency)
        )
        response = await self._failover.call(rpc(session_pb2.GetPresenceResponse), request)
        return PresenceResult.of(response)

    def watch_presence(self, viewer_id: str, user_ids: Sequence[str]) -> PresenceWatch:
        """Watches the presence of 1 to 500 users, as visible to the viewer."""
        return PresenceWatch(self._failover, viewer_id=viewer_id, user_ids=tuple(user_ids))

    def gateway(self, address: str, ttl_s: float = 10.0, *, outlast_cell0: bool = False) -> Gateway:
        """Returns a context manager that holds sessions until the block exits or the process dies.

            async with client.sessions.gateway("10.0.0.7:443") as gateway:
                session = await gateway.open("alice", "phone")
                async for message in client.messages.receive("alice", "phone", epoch=session.epoch):
                    ...

        A gateway's sessions share one lease, and a client's receivers share one stream to the leader.

        A sharded cluster renews leases in cell 0. With `outlast_cell0`, failed renewals do not set `lost`
        while another cell confirms that the gateway's sessions are open. `lost` may then be set up to one TTL
        after the lease has expired, so do not attach keys to it.
        """
        return Gateway(self, self._leases.hold(ttl_s), self._releases, address, outlast_cell0=outlast_cell0)


@checked
class Gateway:
    """A context manager that holds a lease and opens sessions attached to it.

    If the process dies, its sessions expire within the TTL + 2 s. Exiting the block revokes the lease, and
    watchers see EXPIRED. When `lost` is set, disconnect the devices, because other gateways may have taken
    them over.

    Entering raises KvraftError. Exiting raises only LeaseLost, if the lease was lost and no other exception
    is propagating.
    """

    __slots__ = ("_lease", "_probe", "_releases", "_sessions", "address")

    def __init__(
        self,
        sessions: Sessions,
        lease: HeldLease,
        releases: Releases,
        address: str,
        *,
        outlast_cell0: bool = False,
    ) -> None:
        self._sessions = sessions
        self._releases = releases
        self._lease = lease
        self.address = address
        """The address of the gateway."""
        self._probe = SessionProbe(sessions.get) if outlast_cell0 else None
        if self._probe is not None:
            lease._confirm = self._probe.finds_open

    @property
    def lost(self) -> asyncio.Event:
        """Set when the lease may have expired or been revoked."""
        return self._lease.lost

    @property
    def lease_id(self) -> int:
        """The lease ID, for `client.sessions.watch(lease_id=...)`."""
        return self._lease.lease_id

    def check(self) -> None:
        """Raises LeaseLost if the lease was lost or released."""
        self._lease.check()

    def when_lost(self, callback: Callable[[], None]) -> None:
        """Registers a callback to run once when `lost` is set, or soon if it is already set. The callback
        runs in the event loop and must not block."""
        self._lease.when_lost(callback)

    async def open(
        self, user_id: str, device_id: str, *, mode: OpenMode = OpenMode.TAKE_OVER, info: bytes = b""
    ) -> Session:
        """Opens a session for a device on this gateway, by default replacing any existing one. Cancellation
        closes the session. Raises LeaseLost or the errors of `Sessions.open`."""
        self._lease.check()
        lease_id = self.lease_id

        async def take() -> Session:
            opened = await self._sessions.open(
                user_id, device_id, lease_id, gateway_address=self.address, mode=mode, info=info
            )
            if self._probe is not None:
                self._probe.add(opened.session)
            return opened.session

        return await self._releases.take(take, self.close)

    async def close(self, session: Session) -> bool:
        """Closes a session of this gateway, even if canceled. Returns False if the session has already ended
        or moved to another gateway."""
        if self._probe is not None:
            self._probe.discard(session)
        closed = await self._releases.run(
            lambda: self._sessions.close(session.user_id, session.device_id, session.epoch)
        )
        return closed.closed

    async def __aenter__(self) -> Self:
        await self.begin()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._lease.__aexit__(kind, error, trace)

    async def begin(self) -> None:
        """Grants the lease. Raises KvraftError."""
        await self._lease.begin()

    async def end(self) -> None:
        """Revokes the lease and ends its sessions, even if canceled."""
        await self._lease.end()
