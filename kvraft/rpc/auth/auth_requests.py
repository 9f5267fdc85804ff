"""Requests of AuthService against the rules of `auth.proto`. Each check raises RequestError."""

from __future__ import annotations

from string import punctuation

from kvraft.api.errors import RequestError
from kvraft.api.limits import (
    NAME_BYTES_MAX,
    USER_ID_BYTES_MAX,
    USER_ID_PREFIX_BYTES_MAX,
)
from kvraft.machine.caller import END_USER
from kvraft.machine.users.auth.rbac import BUILT_IN
from kvraft.rpc.auth import jwks, jwks_download, required_claims
from kvraft.rpc.core.rules import check_not_empty, invalid, within
from kvraft.rpc.kv.kv_requests import check_range
from kvraft.rpc.validation.checks import check_bytes, check_id, check_new_id
from kvraft.rpc.validation.edit_checks import check_different, check_timestamp
from kvraft.rpc.validation.field_rules import validator
from kvraft.v1 import auth_pb2, operation_pb2

NOTE_BYTES_MAX = 256
DIGEST_BYTES = 32
ISSUER_BYTES_MAX = 256
URL_BYTES_MAX = 2_048
REQUIREMENT_BYTES_MAX = 512
_ACCESSES = (operation_pb2.ACCESS_READ, operation_pb2.ACCESS_WRITE, operation_pb2.ACCESS_ADMIN)
_RESOURCES = (
    operation_pb2.RESOURCE_CLUSTER,
    operation_pb2.RESOURCE_AUTH,
    operation_pb2.RESOURCE_ALL_DATA,
    operation_pb2.RESOURCE_PUSH_FEED,
    operation_pb2.RESOURCE_CHANGE_FEED,
)


@validator(auth_pb2.UpdateRoleRequest)
def check_update_role(request: auth_pb2.UpdateRoleRequest) -> None:
    """Checks an UpdateRole."""
    role = request.role
    _check_name("role.name", role.name)
    if role.name in BUILT_IN:
        raise invalid("role.name", f"is {role.name}, a built-in role; choose another name")
    check_not_empty("role.grants", role.grants)
    for position, grant in enumerate(role.grants):
        try:
            _check_grant(grant)
        except RequestError as error:
            raise within(f"role.grants[{position}]", error) from None


@validator(auth_pb2.UpdatePrincipalRequest)
def check_update_principal(request: auth_pb2.UpdatePrincipalRequest) -> None:
    """Checks an UpdatePrincipal."""
    _check_name("principal.name", request.principal.name)
    if request.principal.name.startswith(END_USER):
        raise invalid("principal.name", f"must not start with {END_USER}, which is reserved for end users")
    check_different("principal.roles", request.principal.roles)


@validator(auth_pb2.CreateTokenRequest)
def check_create_token(request: auth_pb2.CreateTokenRequest) -> None:
    """Checks a CreateToken."""
    _check_name("principal", request.principal)
    if len(request.sha256) != DIGEST_BYTES:
        raise invalid("sha256", f"has {len(request.sha256)} bytes; a SHA-256 digest has {DIGEST_BYTES}")
    check_timestamp("expire_time", request.expire_time)
    check_bytes("note", request.note, NOTE_BYTES_MAX)


@validator(auth_pb2.UpdateIssuerRequest)
def check_update_issuer(request: auth_pb2.UpdateIssuerRequest) -> None:
    """Checks an UpdateIssuer, and reduces its key set to the usable signing keys."""
    issuer = request.issuer
    check_id("issuer.name", issuer.name, ISSUER_BYTES_MAX)
    check_new_id("issuer.name", issuer.name)
    check_id("issuer.audience", issuer.audience, ISSUER_BYTES_MAX)
    for audience in issuer.additional_audiences:
        check_id("issuer.additional_audiences", audience, ISSUER_BYTES_MAX)
    check_bytes("issuer.jwks_url", issuer.jwks_url, URL_BYTES_MAX)
    if issuer.audience_claim:
        check_id("issuer.audience_claim", issuer.audience_claim, ISSUER_BYTES_MAX)
    _check_identity_options(issuer)
    _check_required_claims(issuer)
    if issuer.jwks_url:
        try:
            jwks_download.check_url(issuer.jwks_url)
        except ValueError as error:
            raise invalid("issuer.jwks_url", str(error)) from None
    # A refresh stores an empty set when the provider has withdrawn every key.
    is_emptied = request.HasField("expected") and issuer.jwks == jwks.encode([])
    if not issuer.jwks_url or (issuer.jwks and not is_emptied):
        try:
            issuer.jwks = jwks.normalize(issuer.jwks)
        except ValueError as error:
            raise invalid("issuer.jwks", str(error)) from None


def _check_identity_options(issuer: auth_pb2.Issuer) -> None:
    if issuer.login_time_claim:
        check_id("issuer.login_time_claim", issuer.login_time_claim, ISSUER_BYTES_MAX)
    if issuer.subject_claim:
        check_id("issuer.subject_claim", issuer.subject_claim, ISSUER_BYTES_MAX)
    if prefix := issuer.user_id_prefix:
        check_id("issuer.user_id_prefix", prefix, USER_ID_PREFIX_BYTES_MAX)
        check_new_id("issuer.user_id_prefix", prefix)
        if prefix[-1] not in punctuation:  # the prefix `a` would take over the existing user `ann`
            raise invalid("issuer.user_id_prefix", "must end with ASCII punctuation, as in `partner:`")
        if prefix[-1] == "~":
            raise invalid(
                "issuer.user_id_prefix", "must not end with `~`, which marks the digest of a subject"
            )


def _check_required_claims(issuer: auth_pb2.Issuer) -> None:
    field = "issuer.required_claims"
    for text in issuer.required_claims:
        check_id(field, text, REQUIREMENT_BYTES_MAX)
        try:
            required_claims.parse(text)
        except ValueError as error:
            raise invalid(field, f"has `{text}`, which {error}") from None


def _check_name(field: str, name: str) -> None:
    check_id(field, name, NAME_BYTES_MAX)
    check_new_id(field, name)


def _check_grant(grant: auth_pb2.Grant) -> None:
    if grant.access not in _ACCESSES:
        raise invalid("access", "must be ACCESS_READ, ACCESS_WRITE or ACCESS_ADMIN")
    match grant.WhichOneof("scope"):
        case "keys":
            check_range(grant.keys)
            if grant.access == operation_pb2.ACCESS_ADMIN:
                raise invalid("access", "must be ACCESS_READ or ACCESS_WRITE for keys")
        case "users":
            check_bytes("users", grant.users, USER_ID_BYTES_MAX)
        case "resource":
            if grant.resource not in _RESOURCES:
                raise invalid("resource", "is not a grantable resource")
        case _:
            raise invalid("scope", "is not set; specify the data or resource that the grant covers")
