"""The client for code without an event loop."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Self

from kvraft.client.client import Client
from kvraft.client.errors import ClientClosed
from kvraft.client.lazily import lazily
from kvraft.client.sync.blocking import LoopThread
from kvraft.tls.files import TlsFiles

if TYPE_CHECKING:
    from kvraft.client.sync.admin import SyncAdmin
    from kvraft.client.sync.auth import SyncAuth
    from kvraft.client.sync.cells import SyncCells
    from kvraft.client.sync.changes import SyncChanges
    from kvraft.client.sync.cluster import SyncCluster
    from kvraft.client.sync.contacts import SyncContacts
    from kvraft.client.sync.groups import SyncGroups
    from kvraft.client.sync.history import SyncHistory
    from kvraft.client.sync.kv import SyncKv
    from kvraft.client.sync.lease import SyncLeases
    from kvraft.client.sync.media import SyncMediaFiles
    from kvraft.client.sync.messages import SyncMessages
    from kvraft.client.sync.prekeys import SyncPrekeys
    from kvraft.client.sync.push import SyncPush
    from kvraft.client.sync.recipes import SyncBarrier, SyncElection, SyncLock
    from kvraft.client.sync.sessions import SyncSessions
    from kvraft.client.sync.settings import SyncSettings


class SyncClient:
    """A thread-safe blocking client for one cluster. It takes the same arguments as `Client`."""

    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        tls: TlsFiles | None = None,
        token: str | Path | None = None,
        timeout_s: float = 5.0,
        register: bool = True,
        zone: str = "",
        idempotency_keys: bool = False,
        direct_routing: bool = True,
        via: str = "",
    ) -> None:
        self._client = Client(
            endpoints,
            tls=tls,
            token=token,
            timeout_s=timeout_s,
            register=register,
            zone=zone,
            idempotency_keys=idempotency_keys,
            direct_routing=direct_routing,
            via=via,
        )
        self._thread = LoopThread()

    def with_timeout(self, timeout_s: float) -> Self:
        """Returns a view of this client with a different timeout. See `Client.with_timeout`."""
        other = object.__new__(type(self))
        other._client = self._client.with_timeout(timeout_s)
        other._thread = self._thread
        return other

    @lazily
    def kv(self) -> SyncKv:
        """As `Client.kv`, blocking."""
        from kvraft.client.sync.kv import SyncKv

        return SyncKv(self._client.kv, self._thread)

    @lazily
    def lease(self) -> SyncLeases:
        """As `Client.lease`, blocking."""
        from kvraft.client.sync.lease import SyncLeases

        return SyncLeases(self._client.lease, self._thread)

    @lazily
    def contacts(self) -> SyncContacts:
        """As `Client.contacts`, blocking."""
        from kvraft.client.sync.contacts import SyncContacts

        return SyncContacts(self._client.contacts, self._thread)

    @lazily
    def groups(self) -> SyncGroups:
        """As `Client.groups`, blocking."""
        from kvraft.client.sync.groups import SyncGroups

        return SyncGroups(self._client.groups, self._thread)

    @lazily
    def sessions(self) -> SyncSessions:
        """As `Client.sessions`, blocking."""
        from kvraft.client.sync.sessions import SyncSessions

        return SyncSessions(self._client.sessions, self._thread)

    @lazily
    def prekeys(self) -> SyncPrekeys:
        """As `Client.prekeys`, blocking."""
        from kvraft.client.sync.prekeys import SyncPrekeys

        return SyncPrekeys(self._client.prekeys, self._thread)

    @lazily
    def messages(self) -> SyncMessages:
        """As `Client.messages`, blocking."""
        from kvraft.client.sync.messages import SyncMessages

        return SyncMessages(self._client.messages, self._thread)

    @lazily
    def history(self) -> SyncHistory:
        """As `Client.history`, blocking."""
        from kvraft.client.sync.history import SyncHistory

        return SyncHistory(self._client.history, self._thread)

    @lazily
    def media(self) -> SyncMediaFiles:
        """As `Client.media`, blocking."""
        from kvraft.client.sync.media import SyncMediaFiles

        return SyncMediaFiles(self._client.media, self._thread)

    @lazily
    def push(self) -> SyncPush:
        """As `Client.push`, blocking."""
        from kvraft.client.sync.push import SyncPush

        return SyncPush(self._client.push, self._thread)

    @lazily
    def changes(self) -> SyncChanges:
        """As `Client.changes`, blocking."""
        from kvraft.client.sync.changes import SyncChanges

        return SyncChanges(self._client.changes, self._thread)

    @lazily
    def settings(self) -> SyncSettings:
        """As `Client.settings`, blocking."""
        from kvraft.client.sync.settings import SyncSettings

        return SyncSettings(self._client.settings, self._thread)

    @lazily
    def auth(self) -> SyncAuth:
        """As `Client.auth`, blocking."""
        from kvraft.client.sync.auth import SyncAuth

        return SyncAuth(self._client.auth, self._thread)

    @lazily
    def admin(self) -> SyncAdmin:
        """As `Client.admin`, blocking."""
        from kvraft.client.sync.admin import SyncAdmin

        return SyncAdmin(self._client.admin, self._thread)

    @lazily
    def cluster(self) -> SyncCluster:
        """As `Client.cluster`, blocking."""
        from kvraft.client.sync.cluster import SyncCluster

        return SyncCluster(self._client.cluster, self._thread)

    @lazily
    def cells(self) -> SyncCells:
        """As `Client.cells`, blocking."""
        from kvraft.client.sync.cells import SyncCells

        return SyncCells(self._client.cells, self._thread)

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The configured endpoint addresses."""
        return self._client.endpoints

    def lock(self, name: str, *, ttl_s: float = 10.0, wait_s: float | None = None) -> SyncLock:
        """Returns a distributed lock. See `Client.lock`."""
        from kvraft.client.sync.recipes import SyncLock

        return SyncLock(self._client.lock(name, ttl_s=ttl_s, wait_s=wait_s), self._thread)

    def election(self, name: str) -> SyncElection:
        """Returns a leader election. See `Client.election`."""
        from kvraft.client.sync.recipes import SyncElection

        return SyncElection(self._client.election(name), self._thread)

    def barrier(self, name: str) -> SyncBarrier:
        """Returns a distributed barrier. See `Client.barrier`."""
        from kvraft.client.sync.recipes import SyncBarrier

        return SyncBarrier(self._client.barrier(name), self._thread)

    def close(self) -> None:
        """Releases held resources, disconnects and stops the client's thread. Idempotent. In-flight calls
        raise ClientClosed, or OutcomeUnknown for writes that were already sent."""
        if self._thread.alive:
            self._thread.is_closing = True
            with contextlib.suppress(ClientClosed):  # another thread closes it too
                self._thread.run(self._client.close)
                self._thread.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
