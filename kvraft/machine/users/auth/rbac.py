"""RBAC: the rows of roles, principals, token digests and JWT issuers.

Every change also writes its revision to the `keys.AUTH` row, so a cache needs to read only that row to know
whether it is current (`kvraft.rpc.auth.authentication`). While auth is enabled, a change that would leave no
administrator is refused.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from hashlib import sha256
from typing import TypeVar

from google.protobuf.message import Message

from kvraft.api.limits import (
    DAY_MS,
    ISSUERS_BYTES_MAX,
    ISSUERS_MAX,
    PRINCIPALS_MAX,
    ROLES_MAX,
    TOKEN_DAYS_MAX,
    TOKENS_MAX,
)
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import row_pb2
from kvraft.machine import features
from kvraft.machine.caller import END_USER, NOBODY, Caller
from kvraft.machine.results import Failed
from kvraft.machine.users.auth import audit, issuers, revocations
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.space import ROW_WORK, UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import admin_pb2, auth_pb2, kv_pb2, operation_pb2

RowT = TypeVar("RowT", bound=Message)
_REVISION = struct.Struct(">Q")

_Action = admin_pb2.AuditEntry
_READ, _WRITE, _ADMIN = operation_pb2.ACCESS_READ, operation_pb2.ACCESS_WRITE, operation_pb2.ACCESS_ADMIN
_ALL_KEYS = kv_pb2.KeyRange()


def _role(name: str, *grants: auth_pb2.Grant) -> auth_pb2.AuthRole:
    return auth_pb2.AuthRole(name=name, grants=grants)


def _on(access: operation_pb2.Access, resource: operation_pb2.Resource) -> auth_pb2.Grant:
    return auth_pb2.Grant(access=access, resource=resource)


BUILT_IN: Mapping[str, auth_pb2.AuthRole] = {
    role.name: role
    for role in (
        _role(
            "admin",
            auth_pb2.Grant(access=_WRITE, keys=_ALL_KEYS),
            auth_pb2.Grant(access=_ADMIN, users=""),
            _on(_ADMIN, operation_pb2.RESOURCE_CLUSTER),
            _on(_ADMIN, operation_pb2.RESOURCE_AUTH),
            _on(_READ, operation_pb2.RESOURCE_ALL_DATA),
        ),
        _role("operator", _on(_ADMIN, operation_pb2.RESOURCE_CLUSTER)),
        _role(
            "service",
            auth_pb2.Grant(access=_WRITE, keys=_ALL_KEYS),
            auth_pb2.Grant(access=_WRITE, users=""),
        ),
        _role("backup", _on(_READ, operation_pb2.RESOURCE_ALL_DATA)),
        _role("viewer", _on(_READ, operation_pb2.RESOURCE_CLUSTER)),
    )
}
"""The built-in roles. Commands depend on them, so a new one needs a feature level."""


# --- reads ----------------------------------------------------------------------------------------


def is_enabled(state: StateReader) -> bool:
    """Returns whether auth is enabled."""
    return row_pb2.AuthRow.FromString(state.get(keys.AUTH) or b"").enabled


def find_principal(state: StateReader, name: str) -> auth_pb2.Principal | None:
    """Returns a principal."""
    row = state.get(keys.principal_key(name))
    return None if row is None else auth_pb2.Principal.FromString(row)


def find_token(state: StateReader, token: str) -> auth_pb2.Token | None:
    """Returns the stored record of a bearer token."""
    row = state.get(keys.token_key(sha256(token.encode()).digest()))
    return None if row is None else auth_pb2.Token.FromString(row)


def grants_of(state: StateReader, roles: Iterable[str]) -> Iterator[auth_pb2.Grant]:
    """Yields the grants of these roles. A deleted role has none."""
    for name in roles:
        role = BUILT_IN.get(name)
        if role is None and (row := state.get(keys.role_key(name))) is not None:
            role = auth_pb2.AuthRole.FromString(row)
        if role is not None:
            yield from role.grants


def may_write_user(state: StateReader, caller: Caller, user_id: str) -> bool:
    """Returns whether a caller may change the data of a user whom its request does not name."""
    if not caller.name or caller.name.startswith(END_USER):
        return caller.name in ("", END_USER + user_id)
    principal = find_principal(state, caller.name)
    return any(
        grant.WhichOneof("scope") == "users" and grant.access >= _WRITE and user_id.startswith(grant.users)
        for grant in grants_of(state, () if principal is None else principal.roles)
    )


def rows(state: StateReader, of: tuple[bytes, bytes], message: type[RowT]) -> Iterator[RowT]:
    """Yields the decoded rows of `keys.ROLES`, `PRINCIPALS` or `TOKENS`."""
    for _, row in state.scan(*of):
        yield message.FromString(row)


# --- commands -------------------------------------------------------------------------------------


@command("enable_auth")
def enable(space: UserSpace, _: auth_pb2.EnableAuthRequest) -> auth_pb2.EnableAuthResponse | Failed:
    """Enables auth, unless no principal could administer it."""
    if not _has_administrator(space, space.state):
        return Failed(Reason.NO_ADMIN)
    _fence(space, NOBODY.name)
    record_change(space, _Action.ACTION_ENABLE_AUTH, enabled=True)
    return auth_pb2.EnableAuthResponse()


@command("disable_auth")
def disable(space: UserSpace, _: auth_pb2.DisableAuthRequest) -> auth_pb2.DisableAuthResponse:
    """Disables auth."""
    record_change(space, _Action.ACTION_DISABLE_AUTH, enabled=False)
    return auth_pb2.DisableAuthResponse()


@command("update_role")
def update_role(
    space: UserSpace, request: auth_pb2.UpdateRoleRequest
) -> auth_pb2.UpdateRoleResponse | Failed:
    """Creates or replaces a role."""
    if request.role.name in BUILT_IN:
        return Failed(Reason.INVALID_ARGUMENT, name=request.role.name)
    if _locks_out(space, keys.role_key(request.role.name), request.role):
        return Failed(Reason.NO_ADMIN)
    if not _put(space, keys.role_key(request.role.name), request.role, keys.ROLES, ROLES_MAX):
        return Failed(Reason.TOO_MANY_RIGHTS, ROLES_MAX)
    _invalidate(space, _principals_with(space, request.role.name))
    record_change(space, _Action.ACTION_UPDATE_ROLE, request.role.name)
    return auth_pb2.UpdateRoleResponse()


@command("delete_role")
def delete_role(
    space: UserSpace, request: auth_pb2.DeleteRoleRequest
) -> auth_pb2.DeleteRoleResponse | Failed:
    """Deletes a role. Its principals keep the name, which then grants nothing."""
    if _locks_out(space, keys.role_key(request.role), None):
        return Failed(Reason.NO_ADMIN)
    if not _delete(space, keys.role_key(request.role)):
        return Failed(Reason.ROLE_NOT_FOUND, name=request.role)
    _invalidate(space, _principals_with(space, request.role))
    record_change(space, _Action.ACTION_DELETE_ROLE, request.role)
    return auth_pb2.DeleteRoleResponse()


@command("update_principal")
def update_principal(
    space: UserSpace, request: auth_pb2.UpdatePrincipalRequest
) -> auth_pb2.UpdatePrincipalResponse | Failed:
    """Creates or replaces a principal. Its roles must exist."""
    principal = request.principal
    if space.level >= features.CONDITIONAL_UPDATES and request.HasField("expected"):
        stored = auth_pb2.Principal.FromString(space.get(keys.principal_key(principal.name)) or b"")
        if stored not in (request.expected, principal):
            cause = "the principal has changed since it was read"
            return Failed(Reason.PRINCIPAL_NOT_FOUND, name=principal.name, metadata=(("cause", cause),))
    for role in principal.roles:
        if role not in BUILT_IN and space.get(keys.role_key(role)) is None:
            return Failed(Reason.ROLE_NOT_FOUND, name=role)
    if _locks_out(space, keys.principal_key(principal.name), principal, principal.name):
        return Failed(Reason.NO_ADMIN)
    if not _put(space, keys.principal_key(principal.name), principal, keys.PRINCIPALS, PRINCIPALS_MAX):
        return Failed(Reason.TOO_MANY_RIGHTS, PRINCIPALS_MAX)
    _invalidate(space, [principal.name])
    record_change(space, _Action.ACTION_UPDATE_PRINCIPAL, principal.name)
    return auth_pb2.UpdatePrincipalResponse()


@command("delete_principal")
def delete_principal(
    space: UserSpace, request: auth_pb2.DeletePrincipalRequest
) -> auth_pb2.DeletePrincipalResponse | Failed:
    """Deletes a principal and its tokens."""
    if _locks_out(space, keys.principal_key(request.principal), None, request.principal):
        return Failed(Reason.NO_ADMIN)
    if not _delete(space, keys.principal_key(request.principal)):
        return Failed(Reason.PRINCIPAL_NOT_FOUND, name=request.principal)
    for token_key, token in list(space.state.scan(*keys.TOKENS)):
        if auth_pb2.Token.FromString(token).principal == request.principal:
            space.delete(token_key, token)
    _invalidate(space, [request.principal])
    record_change(space, _Action.ACTION_DELETE_PRINCIPAL, request.principal)
    return auth_pb2.DeletePrincipalResponse()


@command("create_token")
def create_token(
    space: UserSpace, request: auth_pb2.CreateTokenRequest
) -> auth_pb2.CreateTokenResponse | Failed:
    """Adds a token to a principal. Repeating it with the same digest changes nothing."""
    token_id = request.sha256[:8].hex()
    if space.get(keys.principal_key(request.principal)) is None:
        return Failed(Reason.PRINCIPAL_NOT_FOUND, name=request.principal)
    if space.get(keys.token_key(request.sha256)) is None:
        if (
            not 0
            < request.expire_time.ToMilliseconds() - revocations.now_ms(space)
            <= TOKEN_DAYS_MAX * DAY_MS
        ):
            return Failed(Reason.TIME_NOT_AHEAD)
        tokens = _counted_rows(space, keys.TOKENS, auth_pb2.Token)
        if sum(each.principal == request.principal for each in tokens) >= TOKENS_MAX:
            return Failed(Reason.TOO_MANY_RIGHTS, TOKENS_MAX)
        token = auth_pb2.Token(
            token_id=token_id,
            principal=request.principal,
            expire_time=request.expire_time,
            note=request.note,
        )
        token.create_time.FromMilliseconds(revocations.now_ms(space))
        space.put(keys.token_key(request.sha256), token.SerializeToString(deterministic=True), None)
        record_change(space, _Action.ACTION_CREATE_TOKEN, token_id)
    return auth_pb2.CreateTokenResponse(token_id=token_id)


@command("delete_token")
def delete_token(
    space: UserSpace, request: auth_pb2.DeleteTokenRequest
) -> auth_pb2.DeleteTokenResponse | Failed:
    """Revokes a token."""
    for row_key, row in space.state.scan(*keys.TOKENS):
        space.looked_at += 1
        token = auth_pb2.Token.FromString(row)
        if token.token_id == request.token_id:
            if _locks_out(space, row_key, None, token.principal):
                return Failed(Reason.NO_ADMIN)
            space.delete(row_key, row)
            _fence(space, token.principal)
            record_change(space, _Action.ACTION_DELETE_TOKEN, request.token_id)
            return auth_pb2.DeleteTokenResponse()
    return Failed(Reason.TOKEN_NOT_FOUND, name=request.token_id)


@command("update_issuer")
def update_issuer(
    space: UserSpace, request: auth_pb2.UpdateIssuerRequest
) -> auth_pb2.UpdateIssuerResponse | Failed:
    """Creates or replaces a JWT issuer and its keys."""
    issuer, row_key = request.issuer, keys.issuer_key(request.issuer.name)
    stored = auth_pb2.Issuer.FromString(space.get(row_key) or b"")
    if request.HasField("expected") and request.expected != stored:
        return Failed(Reason.ISSUER_NOT_FOUND, name=issuer.name)
    if space.level >= features.ISSUER_USERS:
        issuer = issuers.with_defaults(issuer, stored)
        others: Iterable[auth_pb2.Issuer] = _counted_rows(space, keys.ISSUERS, auth_pb2.Issuer)
        if space.level >= features.RETURNING_ISSUERS and not stored.name:
            others = issuers.strangers(issuer, others, space.get(keys.ISSUER_PAIRS) or b"")
        checks_all = space.level >= features.ISSUER_DEFAULTS or request.secure_defaults
        if (
            conflict := issuers.check_change(issuer, stored)
            if stored.name
            else issuers.check_new(issuer, others, checks_all=checks_all)
        ):
            return conflict
    if space.level >= features.REQUIRED_CLAIMS and not (
        issuer.required_claims or request.clear_required_claims
    ):
        issuer.required_claims.extend(stored.required_claims)  # an older client cannot repeat them
    if space.level >= features.ISSUER_DEFAULTS and not (
        issuer.operations_per_second or request.clear_rate_limit
    ):
        issuer.operations_per_second = (
            stored.operations_per_second if stored.name else issuers.OPERATIONS_PER_SECOND
        )
    if issuer.jwks_url and not issuer.jwks and issuer.jwks_url == stored.jwks_url:
        given, issuer = issuer, auth_pb2.Issuer(jwks=stored.jwks)
        issuer.MergeFrom(given)
    if space.level >= features.LARGE_KEY_SETS:  # other cells receive all auth rows in one command
        others_bytes = sum(len(row) for key, row in space.state.scan(*keys.ISSUERS) if key != row_key)
        if others_bytes + issuer.ByteSize() > ISSUERS_BYTES_MAX:
            return Failed(Reason.TOO_MANY_RIGHTS, ISSUERS_BYTES_MAX)
    if not _put(space, row_key, issuer, keys.ISSUERS, ISSUERS_MAX):
        return Failed(Reason.TOO_MANY_RIGHTS, ISSUERS_MAX)
    is_stricter = stored.name and not set(issuer.required_claims) <= set(stored.required_claims)
    if is_stricter and space.level >= features.REQUIRED_CLAIMS:
        _fence(space, END_USER)
    record_change(space, _Action.ACTION_UPDATE_ISSUER, request.issuer.name)
    return auth_pb2.UpdateIssuerResponse()


@command("delete_issuer")
def delete_issuer(
    space: UserSpace, request: auth_pb2.DeleteIssuerRequest
) -> auth_pb2.DeleteIssuerResponse | Failed:
    """Deletes an issuer, which invalidates its tokens."""
    row_key = keys.issuer_key(request.issuer)
    if (row := space.get(row_key)) is None:
        return Failed(Reason.ISSUER_NOT_FOUND, name=request.issuer)
    space.delete(row_key, row)
    if space.level >= features.RETURNING_ISSUERS:
        others, before = _counted_rows(space, keys.ISSUERS, auth_pb2.Issuer), space.get(keys.ISSUER_PAIRS)
        if pairs := issuers.with_pairs(before or b"", auth_pb2.Issuer.FromString(row), others):
            space.put(keys.ISSUER_PAIRS, pairs, before)
    _fence(space, END_USER)
    record_change(space, _Action.ACTION_DELETE_ISSUER, request.issuer)
    return auth_pb2.DeleteIssuerResponse()


def _principals_with(space: UserSpace, role: str) -> list[str]:
    """Returns the principals with a role."""
    return [
        each.name for each in _counted_rows(space, keys.PRINCIPALS, auth_pb2.Principal) if role in each.roles
    ]


def _invalidate(space: UserSpace, principals: Iterable[str]) -> None:
    """Rejects the in-flight commands that were admitted with these principals' previous permissions."""
    for name in principals:
        row_key = keys.rights_change_key(name)
        space.put(row_key, _REVISION.pack(space.revision), space.get(row_key))


def _fence(space: UserSpace, caller: str) -> None:
    """Rejects the in-flight commands of a caller whose credentials may have become invalid."""
    if space.level >= features.DURABLE_REVOCATION:
        _invalidate(space, [caller])


def _put(space: UserSpace, row_key: bytes, message: Message, of: tuple[bytes, bytes], count_max: int) -> bool:
    """Writes a row. Returns False if a new row would exceed `count_max`."""
    previous = space.get(row_key)
    if previous is None and sum(1 for _ in space.state.scan(*of)) >= count_max:
        return False
    space.put(row_key, message.SerializeToString(deterministic=True), previous)
    return True


def _delete(space: UserSpace, row_key: bytes) -> bool:
    """Deletes a row. Returns whether it existed."""
    row = space.get(row_key)
    if row is None:
        return False
    space.delete(row_key, row)
    return True


def record_change(
    space: UserSpace,
    action: admin_pb2.AuditEntry.Action,
    subject: str = "",
    *,
    enabled: bool | None = None,
) -> None:
    """Invalidates cached permissions and the other cells' copies, and writes the audit entry."""
    previous = space.get(keys.AUTH)
    if enabled is None:
        enabled = previous is not None and row_pb2.AuthRow.FromString(previous).enabled
    row = row_pb2.AuthRow(enabled=enabled, revision=space.revision)
    if space.level >= features.LARGE_KEY_SETS:
        row.has_issuers = revocations.has_issuer_row(space.state)
    if space.level >= features.LOGIN_TIME:
        row.checks_login_time = (
            any(map(issuers.checks_login_time, rows(space.state, keys.ISSUERS, auth_pb2.Issuer)))
            if action in (_Action.ACTION_UPDATE_ISSUER, _Action.ACTION_DELETE_ISSUER)
            else row_pb2.AuthRow.FromString(previous or b"").checks_login_time
        )
    space.put(keys.AUTH, row.SerializeToString(deterministic=True), previous)
    audit.record(space, action, subject=subject)


def _counted_rows(space: UserSpace, of: tuple[bytes, bytes], message: type[RowT]) -> Iterator[RowT]:
    """Like `rows`, but counts the work."""
    for each in rows(space.state, of, message):
        space.looked_at += 1
        yield each


@dataclass(frozen=True, slots=True)
class _Overlay:
    """A view of a state with one row replaced or deleted."""

    state: StateReader
    row_key: bytes
    row: bytes | None

    def get(self, key: bytes) -> bytes | None:
        return self.row if key == self.row_key else self.state.get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        for key, row in self.state.scan(start, end, reverse=reverse):
            changed = self.row if key == self.row_key else row
            if changed is not None:
                yield key, changed


def _locks_out(space: UserSpace, row_key: bytes, message: Message | None, principal: str = "") -> bool:
    """Returns whether writing this row (None: deleting it) would remove the last administrator. Nodes are
    exempt, because a restore revokes all tokens. `principal` is the one that the row concerns, if any."""
    auth_row = space.get(keys.AUTH)
    if not space.space.caller.name or auth_row is None or not row_pb2.AuthRow.FromString(auth_row).enabled:
        return False
    if principal and not _administrator_test(space.state)(principal):
        return False
    row = None if message is None else message.SerializeToString(deterministic=True)
    changed = _Overlay(space.state, row_key, row)
    return not _has_administrator(space, changed) and _has_administrator(space, space.state)


def _has_administrator(space: UserSpace, state: StateReader) -> bool:
    """Returns whether a principal with a valid token can administer auth in `state`."""
    may_administer = _administrator_test(state)
    for token in rows(state, keys.TOKENS, auth_pb2.Token):
        space.looked_at += ROW_WORK
        if token.expire_time.ToMilliseconds() > revocations.now_ms(space) and may_administer(token.principal):
            return True
    return False


def _administrator_test(state: StateReader) -> Callable[[str], bool]:
    """Returns a test of whether a principal may administer auth. It reads each principal and role once."""

    @cache
    def is_administering(role: str) -> bool:
        grants = grants_of(state, [role])
        return any(each.resource == operation_pb2.RESOURCE_AUTH and each.access == _ADMIN for each in grants)

    @cache
    def may_administer(name: str) -> bool:
        principal = find_principal(state, name)
        return principal is not None and any(map(is_administering, principal.roles))

    return may_administer
