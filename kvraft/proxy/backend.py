"""The cluster behind the gateway: finds the caller for a token. The nodes authenticate every call."""

from __future__ import annotations

import asyncio
import hashlib
import random
from collections import OrderedDict
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from weakref import WeakValueDictionary

import grpc.aio

from kvraft.api.authorization import LEADER_PROBE_KEY, OPEN_PROXY_HEADER, is_jwt
from kvraft.api.reasons import Reason
from kvraft.client.errors import Unauthenticated, Unavailable
from kvraft.client.wire.cell_map import PROBE_TIMEOUT_S
from kvraft.client.wire.endpoint import are_on_this_machine
from kvraft.client.wire.status import error_of_attempt
from kvraft.client.wire.token import Headers
from kvraft.proxy.cache import Cache, Totals
from kvraft.proxy.callers import STATUS, Caller, Service, rpc_methods
from kvraft.proxy.cells import CellDirectory
from kvraft.proxy.policy import Policy
from kvraft.proxy.pool import headers_for
from kvraft.proxy.routing import Nodes
from kvraft.tls.files import TlsFiles
from kvraft.v1 import cluster_pb2, kv_pb2

__all__ = ["Backend", "Caller", "auth_disabled"]

CALLERS_MAX = 1_000
"""Idle services that are kept, and as many idle end users. The least recently used one is evicted."""
_GET = rpc_methods()[kv_pb2.GetRequest]
_PROBE = kv_pb2.GetRequest(key=LEADER_PROBE_KEY)


def auth_disabled() -> Unavailable:
    """Returns the error with which a proxy refuses callers because of its `require_auth`."""
    reason = Reason.AUTH_DISABLED
    return Unavailable(f"{reason.what}; {reason.advice}", reason=reason.name)


class Backend:
    """All callers of one gateway."""

    def __init__(
        self,
        endpoints: str,
        tls: TlsFiles | None,
        timeout_s: float,
        policy: Policy | None = None,
        cached: Sequence[bytes] = (),
        *,
        insecure: bool = False,
    ) -> None:
        """`cached`: prefixes of keys that are kept in memory. `insecure`: forward tokens to other machines
        without TLS. Raises ValueError, TlsError."""
        self._nodes = Nodes(endpoints, tls, timeout_s)
        self.timeout_s = timeout_s
        are_local = are_on_this_machine(self._nodes.calls.addresses)
        is_secure = tls is not None or insecure
        self._forwards_tokens = is_secure or are_local
        self.cells = CellDirectory(self._nodes, tls, exposes_tokens=are_local and not is_secure)
        self.policy = policy or Policy()
        self.awaits_auth = False
        """Whether all callers are refused, because auth is required and not known to be enabled."""
        self.knows_auth = False
        """Whether any node has reported the state of auth."""
        self.cached = Totals()
        self._cache = partial(Cache, prefixes=cached, totals=self.cached)
        self._services = OrderedDict({"": self._new_service("")})
        self._end_users = WeakValueDictionary[bytes, Caller]()
        """By token hash: those with a call or stream in flight, and the recent ones."""
        self._recent = OrderedDict[Caller, None]()
        """Keeps the rate limits of end users between their calls."""

    async def caller(self, token: str, method: str = "") -> Caller:
        """Returns the caller with this token, or the anonymous one for an empty token, and charges a call of
        `method` to its allowance. Raises Unauthenticated, Unavailable, and what `Allowance` raises."""
        self.check_auth()
        caller: Caller | None = self._services.get(token)
        if caller is not None:
            self._services.move_to_end(token)
        elif is_jwt(token):
            caller = self._end_user(token)
        else:
            caller = await self._add_service(token)
        caller.allowance.take(method)
        return caller

    def check_auth(self) -> None:
        """Raises Unavailable while callers are refused."""
        if self.awaits_auth and not self.knows_auth:
            raise Unavailable("the gateway has not reached a node yet", reason=Reason.CONNECT_FAILED.name)
        if self.awaits_auth:
            raise auth_disabled()

    async def is_auth_enabled(self) -> bool | None:
        """Returns whether the cluster refuses an anonymous read, or None if no node can answer. A node that
        refuses all callers decides only if no other does, because its cell may not have been added yet."""
        pool, is_enabled = self.cells.default.calls, None
        for address in random.sample(pool.addresses, len(pool.addresses)):
            try:
                await pool.endpoint(address, headers_for("")).unary(_GET, _PROBE, PROBE_TIMEOUT_S)
            except grpc.aio.AioRpcError as status:
                reason = error_of_attempt(status, _GET, address).reason
                if reason == Reason.CREDENTIALS_MISSING.name:
                    return True
                if reason == Reason.AUTH_DISABLED.name:
                    is_enabled = False
            else:
                return False
        return is_enabled

    async def feature_level(self, own_address: str) -> int | None:
        """Returns the feature level of a cluster whose auth is disabled, or None if no node can answer. That
        node then refuses a finalization, which would lock out this proxy's callers."""
        pool, request = self.cells.default.calls, cluster_pb2.StatusRequest()
        headers = (*headers_for(""), (OPEN_PROXY_HEADER, own_address))
        for address in random.sample(pool.addresses, len(pool.addresses)):
            with suppress(grpc.aio.AioRpcError):
                status = await pool.endpoint(address, headers).unary(STATUS, request, PROBE_TIMEOUT_S)
                if status.feature_level:
                    return status.feature_level
        return None

    def headers(self, token: str, client_id: str = "") -> Headers:
        """Returns the metadata that authenticates a call. Raises Unauthenticated."""
        if token and not self._forwards_tokens:
            detail = (
                "the gateway forwards tokens only over TLS: start it with --ca-file, or allow "
                "plaintext with --insecure"
            )
            raise Unauthenticated(detail, reason=Reason.CREDENTIALS_INVALID.name)
        try:
            return headers_for(token, client_id)
        except ValueError as error:
            raise Unauthenticated(str(error), reason=Reason.CREDENTIALS_INVALID.name) from None

    def _end_user(self, token: str) -> Caller:
        key = hashlib.sha256(token.encode(errors="replace")).digest()
        caller = self._end_users.get(key)
        if caller is None:
            caller = Caller(self._nodes, self.headers(token), self.policy.allowance(), self.cells, token)
            self._end_users[key] = caller
        self._recent[caller] = None
        self._recent.move_to_end(caller)
        if len(self._recent) > CALLERS_MAX:
            self._recent.popitem(last=False)
        return caller

    async def _add_service(self, token: str) -> Service:
        service = self._new_service(token)
        idle = self._longest_idle() if len(self._services) > CALLERS_MAX else None
        self._services[token] = service
        if idle is not None:
            with service.busy():
                # The request may be cancelled in the meantime.
                await asyncio.shield(self._services.pop(idle).close())
        return service

    def follow(self, policy: Policy) -> None:
        """Applies another policy to all further requests."""
        self.policy = policy
        for caller in (*self._services.values(), *self._end_users.values()):
            caller.allowance = policy.allowance(is_anonymous=caller is self._services[""])

    @property
    def callers(self) -> int:
        """The number of tokens for which state is kept."""
        return len(self._services) + len(self._end_users)

    def _new_service(self, token: str) -> Service:
        allowance = self.policy.allowance(is_anonymous=not token)
        return Service(self._nodes, self.headers(token), allowance, self._cache, self.cells)

    def _longest_idle(self) -> str | None:
        return next((token for token, each in self._services.items() if token and not each.in_flight), None)

    async def close(self) -> None:
        """Ends all connections."""
        for service in list(self._services.values()):
            await service.close()
        await self.cells.close()
        await self._nodes.close()
