"""RBAC: roles, principals and their tokens."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, TypeVar

from google.protobuf.message import Message

from kvraft.api.authorization import new_token
from kvraft.api.reasons import Reason
from kvraft.api.subjects import user_id_of as user_id_of  # noqa: PLC0414 - `kvraft.client` exports it
from kvraft.client.arguments import checked
from kvraft.client.auth_results import AuthRole, AuthState, Issuer, Principal, Token, WhoAmIResult  # noqa: F401 - for old pickles
from kvraft.client.grant_kinds import Access, Resource  # noqa: F401 - for old pickles
from kvraft.client.grants import Grant, Users  # noqa: F401 - for old pickles
from kvraft.client.header import Header
from kvraft.client.service import Service
from kvraft.client.users.commands import write
from kvraft.client.users.keep import KEEP, Keep, retry_conflicts
from kvraft.client.wire.method import rpc
from kvraft.v1 import auth_pb2

_WHO_AM_I = rpc(auth_pb2.WhoAmIResponse)
_GET = rpc(auth_pb2.GetAuthResponse)
_NEW_ISSUER = auth_pb2.Issuer(operations_per_second=100, login_time_claim="auth_time")
"""The defaults, which a cluster at feature level 8 does not apply itself."""
MessageT = TypeVar("MessageT", bound=Message)


@dataclass(frozen=True, slots=True)
class CreateTokenResult:
    header: Header
    token_id: str
    token: str
    """The secret token. It is not stored and cannot be retrieved later."""


@checked
class Auth(Service):
    """`client.auth`: authentication and RBAC. Permissions are not enforced until `enable` is called."""

    __slots__ = ()

    async def who_am_i(self) -> WhoAmIResult:
        """Returns this client's identity and permissions."""
        response = await self._failover.call(_WHO_AM_I, auth_pb2.WhoAmIRequest())
        return WhoAmIResult.of(response)

    async def can(self, grant: Grant) -> bool:
        """Asks a node whether this client has the given permissions in full. Raises InvalidArgument for an
        invalid grant."""
        request = auth_pb2.WhoAmIRequest(can=grant.to_message())
        return (await self._failover.call(_WHO_AM_I, request)).can

    async def get(self) -> AuthState:
        """Reads all roles, principals, tokens and issuers."""
        response = await self._failover.call(_GET, auth_pb2.GetAuthRequest())
        return AuthState.of(response)

    async def enable(self) -> Header:
        """Enables authentication and RBAC, including on open streams. Raises FailedPrecondition (NO_ADMIN) if
        no valid token has permission to administer auth."""
        return await self._write("enable_auth", auth_pb2.EnableAuthRequest())

    async def disable(self) -> Header:
        """Disables authentication and RBAC. Every client that a node admits gets full access."""
        return await self._write("disable_auth", auth_pb2.DisableAuthRequest())

    async def update_role(self, name: str, grants: Sequence[Grant]) -> Header:
        """Creates a role or replaces all of its grants."""
        role = auth_pb2.AuthRole(name=name, grants=[grant.to_message() for grant in grants])
        return await self._write("update_role", auth_pb2.UpdateRoleRequest(role=role))

    async def delete_role(self, name: str) -> Header:
        """Deletes a role. Principals with the role lose its permissions. Raises NotFound."""
        return await self._write("delete_role", auth_pb2.DeleteRoleRequest(role=name))

    async def update_principal(
        self, name: str, roles: Collection[str] | Keep = KEEP, *, operations_per_second: int | Keep = KEEP
    ) -> Header:
        """Creates a principal, or changes the given settings. `roles` replaces all its roles.
        `operations_per_second` is a rate limit per node (0: unlimited); operations that free space are
        exempt. Raises NotFound for an unknown role."""

        async def update() -> Header:
            state = await self._failover.call(_GET, auth_pb2.GetAuthRequest(name=name))
            stored = next((each for each in state.principals if each.name == name), auth_pb2.Principal())
            principal = _updated(stored, name=name, roles=roles, operations_per_second=operations_per_second)
            request = auth_pb2.UpdatePrincipalRequest(principal=principal, expected=stored)
            return await self._write("update_principal", request)

        return await retry_conflicts(Reason.PRINCIPAL_NOT_FOUND, update)

    async def delete_principal(self, name: str) -> Header:
        """Deletes a principal and its tokens. Raises NotFound."""
        return await self._write("delete_principal", auth_pb2.DeletePrincipalRequest(principal=name))

    async def create_token(self, principal: str, *, days: float = 90.0, note: str = "") -> CreateTokenResult:
        """Creates a token for a principal, valid for at most 366 days. Existing tokens stay valid until they
        expire or are deleted, which allows rotation without downtime. Raises NotFound."""
        token = new_token()
        request = auth_pb2.CreateTokenRequest(
            principal=principal, sha256=hashlib.sha256(token.encode()).digest(), note=note
        )
        request.expire_time.FromDatetime(datetime.now(UTC) + timedelta(days=days))
        header, response = await write(self._pipeline, "create_token", request)
        return CreateTokenResult(header, response.token_id, token)

    async def delete_token(self, token_id: str) -> Header:
        """Revokes a token. Raises NotFound."""
        return await self._write("delete_token", auth_pb2.DeleteTokenRequest(token_id=token_id))

    async def update_issuer(
        self,
        name: str,
        jwks: str = "",
        *,
        audience: str | Keep = KEEP,
        operations_per_second: int | Keep = KEEP,
        jwks_url: str | Keep = KEEP,
        audience_claim: str | Keep = KEEP,
        additional_audiences: Sequence[str] | Keep = KEEP,
        subject_claim: str | Keep = KEEP,
        user_id_prefix: str | Keep = KEEP,
        shared_users: bool = False,
        login_time_claim: str | Keep = KEEP,
        required_claims: Sequence[str] | Keep = KEEP,
    ) -> Header:
        """Trusts a JWT issuer, or changes the given settings.

        A new issuer needs an `audience`, and its public keys as a JSON Web Key Set in `jwks`, or a `jwks_url`
        from which the nodes download and refresh them, or both. `audience_claim` names the claim that must
        contain `audience` or one of `additional_audiences` (default: `aud`). `operations_per_second` is the
        rate limit per user and node (default: 100; 0: unlimited).

        A user's ID is `user_id_prefix` and the value of `subject_claim` (default: `sub`). Raises
        FailedPrecondition (ISSUER_CONFLICT) if either would change, or if a new issuer has the prefix of
        another one with which it has not shared users before, and `shared_users` is false.

        A revocation covers the tokens whose `login_time_claim` (default: `auth_time`) is earlier. With `iat`,
        a refreshed token undoes a logout.

        `required_claims` replaces the requirements that every token must meet, such as `["aal=aal2",
        "sts!=pending"]`. An empty list removes them."""
        update = partial(
            self._update_issuer,
            name,
            jwks,
            audience=audience,
            operations_per_second=operations_per_second,
            jwks_url=jwks_url,
            audience_claim=audience_claim,
            additional_audiences=additional_audiences,
            subject_claim=subject_claim,
            user_id_prefix=user_id_prefix,
            shared_users=shared_users,
            login_time_claim=login_time_claim,
            required_claims=required_claims,
        )
        return await retry_conflicts(Reason.ISSUER_NOT_FOUND, update)

    async def _update_issuer(self, name: str, jwks: str, **fields: Any) -> Header:
        state = await self._failover.call(_GET, auth_pb2.GetAuthRequest(name=name))
        stored = next((each for each in state.issuers if each.name == name), auth_pb2.Issuer())
        issuer = _updated(stored if stored.name else _NEW_ISSUER, name=name, jwks=jwks or KEEP, **fields)
        if issuer.jwks_url:
            issuer.jwks = jwks  # the cluster keeps the keys that it has downloaded from the same URL
        request = auth_pb2.UpdateIssuerRequest(
            issuer=issuer,
            expected=stored,
            secure_defaults=True,
            clear_required_claims=True,
            clear_rate_limit=True,
        )
        return await self._write("update_issuer", request)

    async def delete_issuer(self, name: str) -> Header:
        """Deletes an issuer, so that its JWTs are no longer accepted. Raises NotFound."""
        return await self._write("delete_issuer", auth_pb2.DeleteIssuerRequest(issuer=name))

    async def _write(self, kind: str, request: Message) -> Header:
        header, _ = await write(self._pipeline, kind, request)
        return header


def _updated(stored: MessageT, **fields: Any) -> MessageT:
    """Returns a copy in which the fields that are not `KEEP` are replaced."""
    kept = {field.name: value for field, value in stored.ListFields()}
    return type(stored)(**kept | {name: value for name, value in fields.items() if value is not KEEP})
