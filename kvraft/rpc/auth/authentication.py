"""Authentication of callers against this node's state.

Services and operators are principals with roles (`permissions`); end users present a JWT (`jwt_cache`).

A call is authenticated when it begins. `_recheck` is the one rule for whether it may continue: it runs,
through `Call.verify`, before each request is executed and before each response with data is sent. `poll`
applies the same rule to idle calls. A write admitted by a lagging node is rejected when it is applied
(`kvraft.machine.users.auth.revocations.rights_changed`).
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Iterable
from weakref import WeakValueDictionary

from kvraft.api.authorization import CLIENT_HEADER, stays_open
from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import row_pb2
from kvraft.machine.caller import Caller
from kvraft.machine.users.auth import rbac, revocations
from kvraft.machine.users.core import keys
from kvraft.node.protocols import levels
from kvraft.node.serving import Serving
from kvraft.rpc.admission.callers import (
    EXPIRED,
    Credentials,
    LatestCredentials,
    Permissions,
    Refused,
    credentials_of,
    header_of,
)
from kvraft.rpc.admission.calls import Call
from kvraft.rpc.auth.end_users import EndUser
from kvraft.rpc.auth.jwks_refresh import JwksRefresher
from kvraft.rpc.auth.jwt_cache import JwtCache
from kvraft.rpc.auth.permissions import Rights
from kvraft.rpc.auth.write_quota import WriteQuota
from kvraft.rpc.core.token_clock import TokenClock
from kvraft.v1 import auth_pb2, operation_pb2
from kvraft.wire.rate_limit import Pace

FAILURES_MAX = 20
"""Failed authentications per second with one token. Further attempts are throttled without verification."""
FIRST_LEVEL_S, _POLL_S = 2.0, 0.005
_RECHECK_WORK = 40
"""The cost of checking a call again and ending it (`kvraft.node.pacing`)."""
_CHANGED = Refused(Reason.CALLER_CHANGED, "the caller's permissions changed during the call")
_ADMINISTER_AUTH = auth_pb2.Grant(access=operation_pb2.ACCESS_ADMIN, resource=operation_pb2.RESOURCE_AUTH)
_JWKS_UNAVAILABLE = Refused(Reason.JWKS_UNAVAILABLE)
_THROTTLED = Refused(Reason.RATE_LIMITED, "too many requests with this invalid or expired token")


class Authority:
    """Authenticates the callers of one node."""

    def __init__(self, node: Serving, *, is_required: bool = False, expects_auth: bool = False) -> None:
        """`is_required`: the setting `require_auth`."""
        self._node = node
        self.clock = TokenClock(node)
        self.is_required = is_required
        self.needs_credentials = False
        """Whether anonymous callers are refused even while auth is disabled. See `require_credentials`."""
        self.verifies_certificates = False
        self._unchecked = 0
        """The calls that the current round of `poll` has yet to check."""
        self._expects_auth = expects_auth and node.state.get(keys.AUTH) is None
        self._row: bytes | None = None
        """The row `keys.AUTH` for which the cached values are valid."""
        self._known: dict[Credentials, Rights] = {}
        """Cached permissions. Only valid credentials of principals are cached, so an attacker cannot fill
        it."""
        self.expired_uses_ms: dict[tuple[str, int], int] = {}
        """When each expired token was last presented, by its principal and expiry."""
        self._paces: dict[str, Pace] = {}
        """By principal."""
        self._revision = 0
        """The revision of the last permission change."""
        self._auth_changes = 0
        self._anonymous = Caller(rights_revision=1)
        self.write_quota = WriteQuota(node)
        self._jwts: JwtCache | None = None
        """Created for the first JWT, because it imports the cryptography libraries."""
        self.refresher = JwksRefresher(node)
        self._latest: WeakValueDictionary[tuple[str, str], LatestCredentials] = WeakValueDictionary()
        """By client and caller name, for clients with open streams."""
        self._failures = Counter[int]()
        """By hash of the token, during the second `_failures_s`."""
        self._failures_s = 0
        self._polled_at = (node.revision, node.clock_ms)
        """The revision and replicated time at the last `poll`."""
        self.is_enabled = False
        self.is_current = False
        """Whether this node has caught up with the cluster since it started, at a level that it serves."""
        self._refresh()

    def require_credentials(self, *, verifies_certificates: bool) -> None:
        """Refuses anonymous callers even while auth is disabled, once the cluster's upgrade is finalized.
        `verifies_certificates`: the client port accepts no connection without a certificate."""
        self.needs_credentials, self.verifies_certificates = True, verifies_certificates

    @property
    def expects_auth(self) -> bool:
        """Whether the node's first auth rows are still to come, so that `is_required` covers status too.
        Their entry enables auth with its last command, so a part of it does not count."""
        if self._expects_auth and not self._node.is_amid_entry:
            self._expects_auth = self._node.state.get(keys.AUTH) is None
        return self._expects_auth

    async def authenticate(self, call: Call, operation: Operation) -> None:
        """Authenticates a new call. Invalid credentials become `Refused` permissions, which fail when an
        operation is admitted. Raises RequestError if this node cannot decide now, or if auth is required but
        disabled."""
        # Status queries must work on a node that cannot catch up.
        if not self.is_current and operation.resource != operation_pb2.RESOURCE_NODE:
            await self._catch_up(call, operation)
        self._refresh()
        if self.is_enabled:
            assert call.context is not None
            call.credentials = credentials_of(call.context)
            call.permissions = await self._authenticate(call.credentials)
            if isinstance(call.permissions, Refused):
                return
        elif not self._admits_without_auth(call, operation):
            raise RequestError.of(Reason.AUTH_DISABLED)
        self._begin(call)

    def _admits_without_auth(self, call: Call, operation: Operation) -> bool:
        if self.is_required:
            return self._is_exempt(call, operation)
        return operation.resource == operation_pb2.RESOURCE_NODE or not self._lacks_credentials(call)

    def _lacks_credentials(self, call: Call) -> bool:
        """Returns whether `require_credentials` refuses a call. A proxy sends a token with every call, if
        only `ANONYMOUS`, so its own certificate never counts. Nor does a JWT, which would get full access."""
        if not self.needs_credentials or stays_open(self._node.members.level):
            return False
        assert call.context is not None
        if self.verifies_certificates and header_of(call.context, "authorization") is None:
            return False
        credentials = credentials_of(call.context)
        if credentials.is_signed:
            return True
        return not credentials.certificate and not isinstance(self._permissions_of(credentials), Rights)

    def _is_exempt(self, call: Call, operation: Operation) -> bool:
        """Returns whether a call is exempt from `require_auth`: a status query, or an administrator's."""
        assert call.context is not None
        if operation.resource == operation_pb2.RESOURCE_NODE and not self.expects_auth:
            return True
        rights = self._permissions_of(credentials_of(call.context))
        return isinstance(rights, Rights) and rights.includes(_ADMINISTER_AUTH)

    def authenticate_now(self, call: Call) -> bool:
        """Authenticates a new call without waiting. Returns False if `authenticate` must decide."""
        if not self.is_current:
            return False
        self._refresh()
        if self.is_enabled:
            assert call.context is not None
            call.credentials = credentials_of(call.context)
            if self._is_throttled(call.credentials):
                return False
            call.permissions = self._permissions_of(call.credentials)
            if isinstance(call.permissions, Refused):
                return False
        elif self.is_required or self._lacks_credentials(call):
            return False
        self._begin(call)
        return True

    def _begin(self, call: Call) -> None:
        """Completes a successful authentication, and enables the rechecks of `Call.verify`."""
        if call.credentials is not None and call.permissions is not None:
            call.is_end_user = call.credentials.is_signed
            self._note_latest(call, call.credentials, call.permissions.caller.name)
        call.recheck = self._recheck
        self._accept(call)

    def _accept(self, call: Call) -> None:
        """Records that a call's credentials are valid in the current state."""
        call.checked_revision, call.checked_version = self._node.revision, self._version()
        if call.permissions is not None:
            call.caller = call.permissions.caller
        else:
            # It carries the auth revision, so that the write is rejected if auth is enabled before it is
            # applied.
            call.caller = self._anonymous

    def _version(self) -> int:
        """Returns a number that changes whenever credentials may have become invalid, except by expiry."""
        return self._auth_changes + self._node.watches.revocations

    def validity(self) -> tuple[int, int]:
        """Returns the version of all credentials and the time for their expiry. Until the next await, they
        let `Call.is_lapsed_at` check many calls cheaply."""
        self._refresh()
        return self._version(), self.clock.expiry_time_ms()

    def _is_throttled(self, credentials: Credentials) -> bool:
        """Failures are counted per token, because behind a gateway all users share a host and connection."""
        if self._failures_s != (now_s := int(time.monotonic())):
            self._failures_s = now_s
            self._failures.clear()
        return bool(self._failures) and self._failures[hash(credentials.token)] >= FAILURES_MAX

    async def _authenticate(self, credentials: Credentials) -> Permissions:
        """Authenticates credentials. Before refusing a token that may be new, it catches up with the cluster
        and then downloads the issuer's keys. Invalid JWTs count toward throttling, because verification is
        costly."""
        if self._is_throttled(credentials):
            return _THROTTLED
        permissions = self._permissions_of(credentials)
        if isinstance(permissions, Refused) and permissions.may_be_new:
            permissions = await self._latest_permissions_of(credentials)
        if isinstance(permissions, Refused) and permissions.issuer:
            is_conclusive = await self.refresher.demand(permissions.issuer)
            permissions = await self._latest_permissions_of(credentials)
            if isinstance(permissions, Refused) and permissions.issuer and not is_conclusive:
                # The key may be valid, so the error is retryable.
                return _JWKS_UNAVAILABLE
        if (
            credentials.is_signed
            and isinstance(permissions, Refused)
            and permissions.reason is Reason.CREDENTIALS_INVALID
        ):
            self._failures[hash(credentials.token)] += 1
        return permissions

    async def _latest_permissions_of(self, credentials: Credentials) -> Permissions:
        """Evaluates credentials against the latest auth rows, which other cells copy from cell 0."""
        await self._node.fresh()
        await self._node.cells.refresh_auth()
        return self.permissions_of(credentials)

    def _note_latest(self, call: Call, credentials: Credentials, name: str) -> None:
        """Offers a call's token to the open streams of the same client."""
        assert call.context is not None
        client_id = header_of(call.context, CLIENT_HEADER)
        if call.is_end_user and not client_id:
            return  # end users come through proxies, so a connection does not identify a client
        scope = (f"id:{client_id}" if client_id else call.connection, name)
        latest = self._latest.get(scope)
        if latest is not None:
            before, latest.credentials = latest.credentials, credentials
            if latest.on_change and before != credentials:
                for on_change in latest.on_change:
                    on_change()
        elif call.is_stream:
            latest = self._latest[scope] = LatestCredentials(credentials, bool(client_id))
        if call.is_stream:
            call.latest = latest

    def permissions_of(self, credentials: Credentials) -> Permissions:
        """Returns the permissions of these credentials, even if auth is disabled."""
        self._refresh()
        return self._permissions_of(credentials)

    def _permissions_of(self, credentials: Credentials, before: Permissions | None = None) -> Permissions:
        """Evaluates credentials against this node's state. `before` is their earlier result, which saves
        verifying a JWT again."""
        if credentials.is_signed:
            if self._jwts is None:
                self._jwts = JwtCache(self._node, self.clock, self.write_quota)
                self._jwts.configure(self._revision)
            return self._jwts.authenticate(credentials.token, before if isinstance(before, EndUser) else None)
        known = self._known.get(credentials)
        if known is None:
            found = self._find(credentials)
            if isinstance(found, Refused):
                return found
            known = self._known[credentials] = found
        if self._has_expired(known):
            self.expired_uses_ms[known.principal, known.expire_ms] = self.clock.now_ms()
            return Refused(Reason.CREDENTIALS_INVALID, EXPIRED)
        return known

    def _has_expired(self, permissions: Permissions) -> bool:
        return 0 < permissions.expire_ms <= self.clock.expiry_time_ms()

    def _recheck(self, call: Call) -> Refused | None:
        """Returns why a call may not continue. Reads the state only if it changed since the last check."""
        before = call.permissions
        if call.checked_revision == self._node.revision and (before is None or not self._has_expired(before)):
            return None
        self._refresh()
        if call.checked_version == self._version() and before is not None and not self._has_expired(before):
            call.checked_revision = self._node.revision
            return None
        if self.is_enabled:
            current = self._current(call)
            if isinstance(current, Refused):
                return current
            # Earlier requests of the call were admitted under the old permissions, so any change ends it.
            if before is None or current.allows != before.allows:
                return _CHANGED
            call.permissions = current
        elif before is not None:
            return _CHANGED
        self._accept(call)
        return None

    def _current(self, call: Call) -> Permissions:
        """Authenticates an open call again, with its client's newer token if its own has become invalid."""
        if call.credentials is None:  # it began while auth was disabled
            return _CHANGED if call.context is None else self._permissions_of(credentials_of(call.context))
        current, latest = self._permissions_of(call.credentials, call.permissions), call.latest
        # Without a client ID, the newer token may be another client's behind a proxy. It may then replace an
        # expired token, but not a revoked one.
        if isinstance(current, Refused) and latest and (latest.has_client_id or current.cause == EXPIRED):
            call.credentials = latest.credentials
            return self._permissions_of(latest.credentials)
        return current

    def poll(self, calls: set[Call]) -> None:
        """Ends idle calls that may not continue, and polls JWKS URLs. Called twice a second."""
        self._refresh()
        self.refresher.poll()

        def end_if_lapsed(call: Call) -> None:
            self._unchecked -= 1
            if call in calls and call.is_lapsed():
                call.end_lapsed()

        if not self._unchecked:  # overlapping rounds would repeat each other's work
            self._unchecked = len(affected := self._affected(calls))
            self._node.pacer.for_each(affected, end_if_lapsed, _RECHECK_WORK)

    def _affected(self, calls: Iterable[Call]) -> list[Call]:
        """Selects the calls that need a check, without reading the state for each."""
        node, now_ms = self._node, self.clock.expiry_time_ms()
        (revision, clock_ms), self._polled_at = self._polled_at, (node.revision, node.clock_ms)
        revoked = (
            set(revocations.changed_since(node.state, clock_ms))
            if self._jwts and revision != node.revision
            else set()
        )
        affected = []
        for call in calls:
            permissions = call.permissions
            if call.lapse is not None or (permissions is not None and 0 < permissions.expire_ms <= now_ms):
                affected.append(call)
            elif isinstance(permissions, EndUser) and self.is_enabled:
                if permissions.digest in revoked or not permissions.is_trusted:
                    affected.append(call)
            elif call.checked_revision < self._revision:
                affected.append(call)
        return affected

    async def _catch_up(self, call: Call, operation: Operation) -> None:
        """Waits until this node has applied what it missed: its files may predate enabling auth or deleting a
        token. Without a quorum nothing can be written, and reads are as stale as the permissions."""
        try:
            await self._node.fresh()
            await self._await_first_level()
            # Otherwise the next call catches up too, so that none is refused after a finalization.
            self.is_current = levels.is_served(self._node.feature_level)
        except RequestError:
            # An end user may omit their own ID. Taken for anonymous, the request would be invalid, and an app
            # would not retry it. Only a read of data that this node has is worth that risk.
            assert call.context is not None
            self._refresh()
            is_unverified = not self.is_enabled and credentials_of(call.context).is_signed
            if is_unverified and (operation.changes_state or not self._node.revision):
                raise

    async def _await_first_level(self) -> None:
        """Waits briefly for the entry with which the leader of a new cluster sets the feature level."""
        deadline_s = time.monotonic() + FIRST_LEVEL_S + self._node.slack_s
        while not self._node.members.level and time.monotonic() < deadline_s:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)

    def _refresh(self) -> None:
        """Drops the cached permissions and reloads the issuers if the auth row has changed."""
        row = self._node.state.get(keys.AUTH)
        if row != self._row:
            self._row = row
            self._auth_changes += 1
            found = row_pb2.AuthRow() if row is None else row_pb2.AuthRow.FromString(row)
            self.is_enabled, self._revision = found.enabled, found.revision
            self._expects_auth &= not found.enabled
            self._known.clear()
            self._anonymous = Caller(rights_revision=max(1, found.revision))
            self.refresher.configure()
            if self._jwts is not None:
                self._jwts.configure(found.revision)

    def _find(self, credentials: Credentials) -> Rights | Refused:
        """Looks up the principal of the admin socket, a service token or a certificate, and its grants."""
        if credentials.is_local:
            return Rights("local", ("admin",), rbac.BUILT_IN["admin"].grants)
        state, name, expire_ms = self._node.state, credentials.certificate, 0
        if credentials.token:
            token = rbac.find_token(state, credentials.token)
            if token is None:
                # This node may not have applied the token's creation yet.
                return Refused(Reason.CREDENTIALS_INVALID, may_be_new=True)
            name, expire_ms = token.principal, token.expire_time.ToMilliseconds()
        principal = rbac.find_principal(state, name) if name else None
        if principal is None:
            return Refused(Reason.CREDENTIALS_MISSING)
        return Rights(
            principal.name,
            principal.roles,
            rbac.grants_of(state, principal.roles),
            revision=self._revision,
            expire_ms=expire_ms,
            pace=self._pace_of(principal),
        )

    def _pace_of(self, principal: auth_pb2.Principal) -> Pace | None:
        """Returns the rate limit that all calls of a principal share. It survives changes of the auth rows,
        unless its rate changes."""
        if not principal.operations_per_second:
            return None
        pace = self._paces.get(principal.name)
        if pace is None or pace.per_second != principal.operations_per_second:
            pace = self._paces[principal.name] = Pace(principal.operations_per_second)
        return pace
