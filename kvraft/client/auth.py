"""RBAC: roles, principals and their tokens."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from typing import Any, TypeVar

from google.protobuf.message import Message

from kvraft.api.authorization import new_token
from kvraft.api.subjects import user_id_of as user_id_of  # noqa: PLC0414 - `kvraft.client` exports it
from kvraft.client.arguments import checked
from kvraft.client.conversion import convert
from kvraft.client.kv.keys import KeyRange
from kvraft.client.results import Header
from kvraft.client.users.commands import write
from kvraft.client.users.keep import KEEP, Keep
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method
from kvraft.client.wire.pipeline import Pipeline
from kvraft.v1 import auth_pb2, operation_pb2

_WHO_AM_I = Method("/kvraft.v1.AuthService/WhoAmI", auth_pb2.WhoAmIResponse.FromString)
_GET = Method("/kvraft.v1.AuthService/GetAuth", auth_pb2.GetAuthResponse.FromString)
_NEW_ISSUER = auth_pb2.Issuer(operations_per_second=100, login_time_claim="auth_time")
"""The defaults, which a cluster at feature level 8 does not apply itself."""
MessageT = TypeVar("MessageT", bound=Message)
FORM = "ACCESS:keys:PREFIX, ACCESS:users:PREFIX or ACCESS:RESOURCE"
"""The syntax of a grant."""


class Access(StrEnum):
    """An access level. Each level includes the lower ones."""

    READ = "read"
    WRITE = "write"
    ADMIN = "admin"
    """Permission to export and erase users, operate the cluster or change permissions."""


class Resource(StrEnum):
    """A cluster-wide resource on which access can be granted."""

    CLUSTER = "cluster"
    AUTH = "auth"
    """The RBAC configuration."""
    ALL_DATA = "all-data"
    """All stored data. Backups require read access to it."""
    PUSH_FEED = "push-feed"
    """The feed of offline devices and their push tokens. A push worker requires write access to it."""
    CHANGE_FEED = "change-feed"
    """The change feed, with the messages of all users. A worker requires write access to it."""


_ACCESSES = {
    Access.READ: operation_pb2.ACCESS_READ,
    Access.WRITE: operation_pb2.ACCESS_WRITE,
    Access.ADMIN: operation_pb2.ACCESS_ADMIN,
}
_RESOURCES = {
    Resource.CLUSTER: operation_pb2.RESOURCE_CLUSTER,
    Resource.AUTH: operation_pb2.RESOURCE_AUTH,
    Resource.ALL_DATA: operation_pb2.RESOURCE_ALL_DATA,
    Resource.PUSH_FEED: operation_pb2.RESOURCE_PUSH_FEED,
    Resource.CHANGE_FEED: operation_pb2.RESOURCE_CHANGE_FEED,
}
_ACCESS_OF = {number: access for access, number in _ACCESSES.items()}
_RESOURCE_OF = {number: resource for resource, number in _RESOURCES.items()}


@checked
@dataclass(frozen=True, slots=True)
class Users:
    """The users and groups whose IDs start with `prefix`, with their data. An empty prefix matches all."""

    prefix: str = ""


@checked
@dataclass(frozen=True, slots=True)
class Grant:
    """A permission, such as `Grant(Access.WRITE, KeyRange.prefix(b"config/"))`."""

    access: Access
    scope: KeyRange | Users | Resource

    def __str__(self) -> str:
        """Returns the format that `parse` accepts, or the bounds of a key range that is not a prefix."""
        match self.scope:
            case KeyRange() as keys:
                shown = keys.start.decode(errors="backslashreplace")
                if keys != KeyRange.prefix(keys.start):
                    shown += f"..{keys.end.decode(errors='backslashreplace')}"
                return f"{self.access}:keys:{shown}"
            case Users() as users:
                return f"{self.access}:users:{users.prefix}"
            case resource:
                return f"{self.access}:{resource}"

    @classmethod
    def parse(cls, text: str) -> Grant:
        """Parses `write:keys:PREFIX`, `read:users:PREFIX` or `admin:cluster`. Raises ValueError."""
        access, _, scope = text.partition(":")
        kind, has_prefix, prefix = scope.partition(":")
        try:
            if has_prefix and kind == "keys":
                return cls(Access(access), KeyRange.prefix(prefix.encode()))
            if has_prefix and kind == "users":
                return cls(Access(access), Users(prefix))
            return cls(Access(access), Resource(scope))
        except ValueError:
            accesses, resources = (", ".join(kinds) for kinds in (Access, Resource))
            raise ValueError(
                f"{text!r} is not {FORM}; access levels: {accesses}; resources: {resources}"
            ) from None

    @classmethod
    def of(cls, message: auth_pb2.Grant) -> Grant:
        access = _ACCESS_OF[message.access]
        match message.WhichOneof("scope"):
            case "keys":
                keys = message.keys
                return cls(
                    access, KeyRange.prefix(keys.prefix) if keys.prefix else KeyRange(keys.start, keys.end)
                )
            case "users":
                return cls(access, Users(message.users))
            case _:
                return cls(access, _RESOURCE_OF[message.resource])

    def to_message(self) -> auth_pb2.Grant:
        message = auth_pb2.Grant(access=_ACCESSES[self.access])
        match self.scope:
            case KeyRange():
                message.keys.CopyFrom(self.scope.to_message())
            case Users():
                message.users = self.scope.prefix
            case Resource():
                message.resource = _RESOURCES[self.scope]
        return message


@dataclass(frozen=True, slots=True)
class AuthRole:
    """A named set of permissions that can be assigned to principals."""

    name: str
    grants: tuple[Grant, ...]


@dataclass(frozen=True, slots=True)
class Principal:
    """The identity of a service or an operator."""

    name: str
    roles: tuple[str, ...]
    operations_per_second: int = 0
    """Rate limit per node (0: unlimited)."""


@dataclass(frozen=True, slots=True)
class Issuer:
    """A trusted issuer of JWTs for end users."""

    name: str
    """The `iss` claim of the issuer's tokens."""
    audience: str
    """The audience that tokens must contain."""
    jwks: str
    """The issuer's public keys, as a JSON Web Key Set."""
    operations_per_second: int = 0
    """Rate limit per user and node (0: unlimited)."""
    jwks_url: str = ""
    """The URL from which the nodes refresh `jwks`, if any."""
    audience_claim: str = ""
    """The claim that must contain `audience`; empty: `aud`."""
    additional_audiences: tuple[str, ...] = ()
    """Audiences that are accepted in addition to `audience`."""
    subject_claim: str = ""
    """The claim that identifies the user; empty: `sub`."""
    user_id_prefix: str = ""
    """The start of the IDs of its users. See `user_id_of`."""
    shared_users: bool = False
    """Whether it deliberately has the same users as other issuers with its prefix."""
    login_time_claim: str = ""
    """The claim that is compared with the time of a revocation; empty: `auth_time`."""
    required_claims: tuple[str, ...] = ()
    """The requirements that every token must meet, such as `aal=aal2`."""


@dataclass(frozen=True, slots=True)
class Token:
    """The metadata of a token, without its secret."""

    token_id: str
    principal: str
    create_time: datetime
    expire_time: datetime
    note: str

    @classmethod
    def of(cls, message: auth_pb2.Token) -> Token:
        return convert(cls, message)


@dataclass(frozen=True, slots=True)
class WhoAmIResult:
    header: Header
    enabled: bool
    """Whether authentication and RBAC are enabled."""
    principal: str
    """Name of the authenticated principal; empty if there is none."""
    roles: tuple[str, ...]
    grants: tuple[Grant, ...]
    expire_time: datetime | None
    """Expiry time of the caller's token; None without a token."""
    user_id: str = ""
    """ID of the end user; empty for other callers."""


@dataclass(frozen=True, slots=True)
class AuthState:
    """The complete authentication and RBAC configuration."""

    header: Header
    enabled: bool
    """Whether authentication and RBAC are enabled."""
    roles: tuple[AuthRole, ...]
    """All roles, built-in roles first."""
    principals: tuple[Principal, ...]
    tokens: tuple[Token, ...]
    issuers: tuple[Issuer, ...]


@dataclass(frozen=True, slots=True)
class CreateTokenResult:
    header: Header
    token_id: str
    token: str
    """The secret token. It is not stored and cannot be retrieved later."""


@checked
class Auth:
    """`client.auth`: authentication and RBAC. Permissions are not enforced until `enable` is called."""

    __slots__ = ("_failover", "_pipeline")

    def __init__(self, failover: Failover, pipeline: Pipeline) -> None:
        self._failover = failover
        self._pipeline = pipeline

    async def who_am_i(self) -> WhoAmIResult:
        """Returns this client's identity and permissions."""
        response = await self._failover.call(_WHO_AM_I, auth_pb2.WhoAmIRequest())
        return convert(WhoAmIResult, response)

    async def can(self, grant: Grant) -> bool:
        """Asks a node whether this client has the given permissions in full. Raises InvalidArgument for an
        invalid grant."""
        request = auth_pb2.WhoAmIRequest(can=grant.to_message())
        return (await self._failover.call(_WHO_AM_I, request)).can

    async def get(self) -> AuthState:
        """Reads all roles, principals, tokens and issuers."""
        response = await self._failover.call(_GET, auth_pb2.GetAuthRequest())
        return convert(AuthState, response)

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
        state = await self._failover.call(_GET, auth_pb2.GetAuthRequest(name=name))
        stored = next((each for each in state.principals if each.name == name), auth_pb2.Principal())
        principal = _updated(stored, name=name, roles=roles, operations_per_second=operations_per_second)
        return await self._write("update_principal", auth_pb2.UpdatePrincipalRequest(principal=principal))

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
        state = await self._failover.call(_GET, auth_pb2.GetAuthRequest(name=name))
        issuer = _updated(
            next((each for each in state.issuers if each.name == name), _NEW_ISSUER),
            name=name,
            audience=audience,
            jwks=jwks or KEEP,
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
        if issuer.jwks_url:
            issuer.jwks = jwks  # the cluster keeps the keys that it has downloaded from the same URL
        request = auth_pb2.UpdateIssuerRequest(
            issuer=issuer, secure_defaults=True, clear_required_claims=True, clear_rate_limit=True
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
