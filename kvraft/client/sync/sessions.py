"""`client.sessions` for code without an event loop."""

from __future__ import annotations

from collections.abc import Sequence

from kvraft.client.sync.blocking import Blocking, blocking
from kvraft.client.sync.iterating import BlockingWatch, blocking_stream
from kvraft.client.sync.lease import SyncHeld
from kvraft.client.users.presence_watch import PresenceBatch
from kvraft.client.users.session_results import Presence, SessionEvent
from kvraft.client.users.session_watch import SessionEventBatch
from kvraft.client.users.sessions import Gateway, Sessions


class SyncSessionWatch(BlockingWatch[SessionEventBatch, SessionEvent]):
    """The blocking version of `SessionWatch`. Any thread can stop it with `close`."""

    __slots__ = ()


class SyncPresenceWatch(BlockingWatch[PresenceBatch, Presence]):
    """The blocking version of `PresenceWatch`. Any thread can stop it with `close`."""

    __slots__ = ()


class SyncGateway(SyncHeld[Gateway]):
    """The blocking version of `Gateway`. The client's thread renews the lease."""

    __slots__ = ()

    @property
    def address(self) -> str:
        """The address of the gateway."""
        return self._service.address

    open = blocking(Gateway.open)
    close = blocking(Gateway.close)
    begin = blocking(Gateway.begin)
    end = blocking(Gateway.end)


class SyncSessions(Blocking[Sessions]):
    """`client.sessions`: the methods of `Sessions`, blocking."""

    __slots__ = ()

    register_device = blocking(Sessions.register_device)
    list_devices = blocking(Sessions.list_devices)
    remove_device = blocking(Sessions.remove_device)
    open = blocking(Sessions.open)
    close = blocking(Sessions.close)
    revoke = blocking(Sessions.revoke)
    get = blocking(Sessions.get)
    list = blocking(Sessions.list)
    all = blocking_stream(Sessions.all)
    presence = blocking(Sessions.presence)

    def watch(
        self, *, user_ids: Sequence[str] = (), lease_id: int = 0, from_revision: int = 0
    ) -> SyncSessionWatch:
        """Watches the sessions of users, or of a lease, as `Sessions.watch`."""
        watch = self._service.watch(user_ids=user_ids, lease_id=lease_id, from_revision=from_revision)
        return SyncSessionWatch(watch, self._thread)

    def watch_presence(self, viewer_id: str, user_ids: Sequence[str]) -> SyncPresenceWatch:
        """Watches the presence of users, as `Sessions.watch_presence`."""
        return SyncPresenceWatch(self._service.watch_presence(viewer_id, user_ids), self._thread)

    def gateway(self, address: str, ttl_s: float = 10.0, *, outlast_cell0: bool = False) -> SyncGateway:
        """Returns a context manager that holds sessions. See `Sessions.gateway`."""
        return SyncGateway(self._service.gateway(address, ttl_s, outlast_cell0=outlast_cell0), self._thread)
