"""AuthService: the reads of RBAC data. Changes are log commands, which need no code here."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from kvraft.machine.users.auth import rbac
from kvraft.machine.users.core import keys
from kvraft.node.serving import Serving
from kvraft.rpc.admission.callers import credentials_of
from kvraft.rpc.auth.authentication import Authority
from kvraft.rpc.auth.end_users import EndUser
from kvraft.rpc.auth.permissions import Rights
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.v1 import auth_pb2


class AuthServicer:
    """Serves RBAC data from this node's state."""

    def __init__(self, node: Serving, headers: ResponseHeaders, authority: Authority) -> None:
        self._node = node
        self._headers = headers
        self._authority = authority

    async def WhoAmI(self, request: auth_pb2.WhoAmIRequest, context: Context) -> auth_pb2.WhoAmIResponse:
        """Describes the caller. The credentials are evaluated even if auth is disabled, so that a token can
        be tested before auth is enabled."""
        permissions = self._authority.permissions_of(credentials_of(context))
        response = auth_pb2.WhoAmIResponse(
            header=self._headers.at(self._node.revision),
            enabled=self._authority.is_enabled,
            principal=permissions.caller.name,
            can=not self._authority.is_enabled,
            operations_per_second=permissions.pace.per_second if permissions.pace else 0,
        )
        if isinstance(permissions, EndUser):
            response.user_id = permissions.user_id
        if isinstance(permissions, Rights):
            response.roles.extend(permissions.roles)
            response.grants.extend(permissions.grants)
        if request.HasField("can") and self._authority.is_enabled:
            response.can = isinstance(permissions, Rights) and permissions.includes(request.can)
        if permissions.expire_ms:
            response.expire_time.FromMilliseconds(permissions.expire_ms)
        return response

    async def GetAuth(self, request: auth_pb2.GetAuthRequest, _context: Context) -> auth_pb2.GetAuthResponse:
        await self._node.fresh()
        await self._node.cells.read_turns.take()
        state = self._node.state
        # Refreshes `is_enabled` from the state that was just awaited.
        self._authority.permissions_of(credentials_of(_context))
        principals = rbac.rows(state, keys.PRINCIPALS, auth_pb2.Principal)
        issuers = rbac.rows(state, keys.ISSUERS, auth_pb2.Issuer)
        response = auth_pb2.GetAuthResponse(
            header=self._headers.at(self._node.revision),
            enabled=self._authority.is_enabled,
            principals=[each for each in principals if request.name in ("", each.name)],
            issuers=[each for each in issuers if request.name in ("", each.name)],
        )
        if not request.name:
            response.roles.extend([*rbac.BUILT_IN.values(), *rbac.rows(state, keys.ROLES, auth_pb2.AuthRole)])
            response.tokens.extend(rbac.rows(state, keys.TOKENS, auth_pb2.Token))
        return response
