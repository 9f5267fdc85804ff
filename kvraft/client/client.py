"""The client for asyncio."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Self

from kvraft.client.arguments import checked
from kvraft.client.lazily import lazily
from kvraft.client.releases import Releases
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import LeaderTracker
from kvraft.client.wire.pipeline import Pipeline
from kvraft.tls.files import TlsFiles

if TYPE_CHECKING:
    from kvraft.client.auth import Auth
    from kvraft.client.cells import Cells
    from kvraft.client.cluster import Cluster
    from kvraft.client.kv.keyspace import Kv
    from kvraft.client.leases.leases import Leases
    from kvraft.client.media.files import MediaFiles
    from kvraft.client.messaging.changes import Changes
    from kvraft.client.messaging.history import History
    from kvraft.client.messaging.messages import Messages
    from kvraft.client.messaging.push import Push
    from kvraft.client.messaging.receive_stream import ReceiveStream
    from kvraft.client.recipes import Barrier, Election, Lock
    from kvraft.client.users.admin import Admin
    from kvraft.client.users.contacts import Contacts
    from kvraft.client.users.groups import Groups
    from kvraft.client.users.prekeys import Prekeys
    from kvraft.client.users.sessions import Sessions
    from kvraft.client.users.settings import Settings
    from kvraft.client.wire.cell_router import CellRouter


class _Shared:
    """The state that a client shares with its copies that have another timeout."""

    def __init__(self, failover: Failover) -> None:
        self._failover = failover
        self.leader = LeaderTracker(failover)
        self.router: CellRouter | None = None

    @lazily
    def receive_stream(self) -> ReceiveStream:
        """Over which all devices receive."""
        from kvraft.client.messaging.cell_streams import CellStreams
        from kvraft.client.messaging.receive_stream import ReceiveStream

        if self.router is None:
            return ReceiveStream(self._failover, self.leader)
        return CellStreams(self._failover, self.leader, self.router)

    async def close(self) -> None:
        """Detaches what receives."""
        if "receive_stream" in self.__dict__:
            await self.receive_stream.close()


@checked
class Client:
    """An asyncio client for one cluster. It connects on the first call.

    - `endpoints`: some or all of the nodes, as "host:port,host:port,..." or a list. If omitted, the client
      reads `KVRAFT_ENDPOINTS`, and takes the defaults of `tls` and `token` from `KVRAFT_CA_FILE`,
      `KVRAFT_CERT_FILE`, `KVRAFT_KEY_FILE` and `KVRAFT_TOKEN_FILE`.
    - `tls`: the CA certificate and, for mTLS, the client certificate and key. The default is plaintext.
    - `token`: a bearer token, or the Path of a token file, which is reloaded when it changes.
    - `timeout_s`: the timeout of each call in seconds, including retries. See also `with_timeout`.
    - `register`: whether to register with the cluster, which then deduplicates retried writes by request ID.
      If False, the cluster stores no client state, and a write whose response is lost raises OutcomeUnknown
      instead of being retried.
    - `zone`: prefer nodes with this `zone` label for `STALE` and `AtLeast` reads.
    - `idempotency_keys`: instead of registering, send each batch of writes with a random key, which the
      cluster stores for a day. Retries are safe, and a short-lived program saves two round trips.
    - `direct_routing`: on a sharded cluster, send each user's and group's requests to the cell that owns it,
      over separate connections. If False, the configured endpoints proxy them.
    - `via`: a node's admin socket, as "unix:/PATH", that relays calls to `endpoints` without credentials. It
      relays only status, log hash, backup, check, audit, usage and erasure progress calls.

    A client is bound to the process that created it and the event loop of its first call; calls from any
    other raise RuntimeError. A process forked after its parent used a client cannot create one. Raises
    TypeError, ValueError or RuntimeError.
    """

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
        if endpoints is None:
            if not (endpoints := os.environ.get("KVRAFT_ENDPOINTS")):
                raise ValueError("no endpoints were given, and KVRAFT_ENDPOINTS is not set")
            tls = tls or TlsFiles.from_environment()
            if token is None and (token_file := os.environ.get("KVRAFT_TOKEN_FILE")):
                token = Path(os.path.expanduser(token_file))
        self._failover = Failover(endpoints, timeout_s, tls, token, zone, via=via)
        self._shared = _Shared(self._failover)
        self._pipeline = Pipeline(
            self._failover,
            self._shared.leader,
            registers=register,
            keyed=idempotency_keys,
            routes=direct_routing,
        )
        self._shared.router = self._pipeline.router
        self._releases = Releases(timeout_s)

    def with_timeout(self, timeout_s: float) -> Self:
        """Returns a view of this client with a different timeout: `client.with_timeout(0.5).kv.get(b"key")`.

        The view shares the client's connections, takes a few microseconds to create and can be reused.
        Closing either closes both. Raises ValueError.
        """
        other = object.__new__(type(self))
        other._failover = self._failover.with_timeout(timeout_s)
        other._pipeline = self._pipeline.with_timeout(timeout_s)
        other._releases = self._releases
        other._shared = self._shared
        return other

    @lazily
    def kv(self) -> Kv:
        """Keys and values."""
        from kvraft.client.kv.keyspace import Kv

        return Kv(self._failover, self._pipeline)

    @lazily
    def lease(self) -> Leases:
        """Leases."""
        from kvraft.client.leases.leases import Leases

        return Leases(self._failover, self._pipeline, self._releases)

    @lazily
    def contacts(self) -> Contacts:
        """Contacts and blocked users."""
        from kvraft.client.users.contacts import Contacts

        return Contacts(self._failover, self._pipeline)

    @lazily
    def groups(self) -> Groups:
        """Groups and their members."""
        from kvraft.client.users.groups import Groups

        return Groups(self._failover, self._pipeline)

    @lazily
    def sessions(self) -> Sessions:
        """Devices, sessions and presence."""
        from kvraft.client.users.sessions import Sessions

        return Sessions(self._failover, self._pipeline, self.lease, self._releases)

    @lazily
    def prekeys(self) -> Prekeys:
        """Keys for end-to-end encryption."""
        from kvraft.client.users.prekeys import Prekeys

        return Prekeys(self._failover, self._pipeline)

    @lazily
    def messages(self) -> Messages:
        """Messages and queues."""
        from kvraft.client.messaging.messages import Messages

        return Messages(
            self._failover, self._pipeline, self.sessions, self._shared.receive_stream, self._releases
        )

    @lazily
    def history(self) -> History:
        """Conversation history, read markers and unread counts."""
        from kvraft.client.messaging.history import History

        return History(self._failover, self._pipeline)

    @lazily
    def media(self) -> MediaFiles:
        """The files of voice, video and image messages."""
        from kvraft.client.media.files import MediaFiles

        return MediaFiles(self._failover, self._pipeline)

    @lazily
    def push(self) -> Push:
        """Push tokens and the push feed."""
        from kvraft.client.messaging.push import Push

        return Push(self._failover, self._pipeline)

    @lazily
    def changes(self) -> Changes:
        """The change feed."""
        from kvraft.client.messaging.changes import Changes

        return Changes(self._failover, self._pipeline)

    @lazily
    def settings(self) -> Settings:
        """Per-user settings."""
        from kvraft.client.users.settings import Settings

        return Settings(self._failover, self._pipeline)

    @lazily
    def auth(self) -> Auth:
        """Authentication and RBAC."""
        from kvraft.client.auth import Auth

        return Auth(self._failover, self._pipeline)

    @lazily
    def admin(self) -> Admin:
        """User export and erasure, consistency checks and the audit log."""
        from kvraft.client.users.admin import Admin

        return Admin(self._failover, self._pipeline)

    @lazily
    def cluster(self) -> Cluster:
        """Cluster status, membership and maintenance."""
        from kvraft.client.cluster import Cluster

        return Cluster(self._failover)

    @lazily
    def cells(self) -> Cells:
        """The cells of a sharded cluster, and shard moves."""
        from kvraft.client.cells import Cells

        return Cells(self._failover)

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The configured endpoint addresses."""
        return self._failover.addresses

    def lock(self, name: str, *, ttl_s: float = 10.0, wait_s: float | None = None) -> Lock:
        """Returns a distributed lock that expires if it is not renewed for `ttl_s`. `wait_s` limits the wait
        for other holders, and 0 takes only a free lock. Raises ValueError."""
        from kvraft.client.recipes import Lock

        return Lock(self.kv, self.lease, name, ttl_s, wait_s)

    def election(self, name: str) -> Election:
        """Returns the leader election with this name. Raises ValueError."""
        from kvraft.client.recipes import Election

        return Election(self.kv, self.lease, name)

    def barrier(self, name: str) -> Barrier:
        """Returns the distributed barrier with this name. Raises ValueError."""
        from kvraft.client.recipes import Barrier

        return Barrier(self.kv, self._releases, name)

    async def close(self) -> None:
        """Closes the client. Idempotent.

        Flushes acknowledgements, detaches receivers, releases held leases, locks, leaderships and gateway
        sessions, fails in-flight calls and disconnects. After a fork, or once the client's event loop is
        closed, there is nothing to disconnect. Raises RuntimeError if called from another event loop while
        the client's loop is running.
        """
        binding = self._failover.binding
        if binding.is_closed:
            return
        if binding.is_gone or binding.blocked_by:
            binding.close()
            return
        binding.check()
        await self._shared.close()  # first: the end of its session would break a receiver off
        await self._releases.close()
        await self._pipeline.close()
        await self._shared.leader.close()
        await self._failover.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()
