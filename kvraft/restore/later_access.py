"""The difference between the restored roles, principals and issuers, and those of a later state."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from copy import copy
from dataclasses import dataclass
from typing import NamedTuple, TypeVar

from kvraft.backup.errors import BackupError
from kvraft.client import grants as client_grants
from kvraft.machine.users.auth import issuers, rbac
from kvraft.machine.users.core import keys
from kvraft.rpc.auth import jwks
from kvraft.rpc.auth.permissions import Rights
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import operation_pb2
from kvraft.v1.auth_pb2 import AuthRole, Grant, Issuer, Principal
from kvraft.v1.user_data_pb2 import UserDataCommand

T = TypeVar("T")
RowT = TypeVar("RowT", AuthRole, Principal, Issuer)
_LEVELS = (operation_pb2.ACCESS_ADMIN, operation_pb2.ACCESS_WRITE, operation_pb2.ACCESS_READ)


class Change(NamedTuple):
    """One line of a restore's plan."""

    text: str
    widens: bool = False
    """Whether it allows something that the restored state does not."""


@dataclass(frozen=True, slots=True)
class Access:
    """The rows of one state, by name."""

    roles: dict[str, AuthRole]
    principals: dict[str, Principal]
    issuers: dict[str, Issuer]

    @classmethod
    def read(cls, state: StateReader, changed: Mapping[bytes, bytes | None]) -> Access:
        """Applies changed and deleted rows. Only a role may be new, since a principal may gain it."""

        def rows(of: tuple[bytes, bytes], message: type[RowT]) -> dict[str, RowT]:
            found: dict[bytes, bytes | None] = dict(state.scan(*of))
            is_open = of == keys.ROLES
            found |= {k: row for k, row in changed.items() if k in found or (is_open and of[0] <= k < of[1])}
            return {each.name: each for each in map(message.FromString, filter(None, found.values()))}

        return cls(rows(keys.ROLES, AuthRole), rows(keys.PRINCIPALS, Principal), rows(keys.ISSUERS, Issuer))

    def defined(self, roles: Iterable[str]) -> list[AuthRole]:
        """A principal keeps the name of a deleted role, which grants nothing."""
        return [role for each in roles if (role := rbac.BUILT_IN.get(each) or self.roles.get(each))]

    def grants(self, roles: Iterable[str]) -> list[Grant]:
        """Returns the permissions of these roles."""
        return [grant for each in self.defined(roles) for grant in each.grants]


def commands(old: Access, new: Access) -> Iterator[UserDataCommand]:
    """Yields those that turn `old` into `new`. Deletions come first, to make room."""
    for name in sorted(old.roles.keys() - new.roles):
        yield UserDataCommand(delete_role={"role": name})
    for name in sorted(old.principals.keys() - new.principals):
        yield UserDataCommand(delete_principal={"principal": name})
    for name, issuer in old.issuers.items():
        if name not in new.issuers or issuers.check_change(new.issuers[name], issuer):
            yield UserDataCommand(delete_issuer={"issuer": name})
    for role in _updated(old.roles, new.roles):
        yield UserDataCommand(update_role={"role": role})
    for principal in map(copy, _updated(old.principals, new.principals)):
        principal.roles[:] = [each.name for each in new.defined(principal.roles)]
        yield UserDataCommand(update_principal={"principal": principal})
    for issuer in _updated(old.issuers, new.issuers):
        yield UserDataCommand(
            update_issuer={"issuer": issuer, "clear_required_claims": True, "clear_rate_limit": True}
        )


def _updated(old: Mapping[str, RowT], new: Mapping[str, RowT]) -> list[RowT]:
    return [new[name] for name in sorted(new) if new[name] != old.get(name)]


# --- restrictions without grants ------------------------------------------------------------------


def narrowed(old: Access, new: Access) -> Access:
    """Returns rows that allow only what both states allow. Raises BackupError if nobody could manage them."""
    result = Access(dict(new.roles), {}, {})
    for name in old.roles.keys() & new.roles:
        result.roles[name] = _narrowed_role(old.roles[name], new.roles[name])
    for name, last in new.principals.items():
        first = old.principals[name]
        limits = old.grants(first.roles), new.grants(last.roles)
        roles = [
            each
            for each in dict.fromkeys([*first.roles, *last.roles])
            if not any(_beyond(result.grants([each]), limit) for limit in limits)
        ]
        kept = [each for each in roles if each in first.roles]
        kept += [each for each in roles if _beyond(result.grants([each]), result.grants(kept))]
        result.principals[name] = Principal(name=name, roles=kept, operations_per_second=_rate(first, last))
    for name in new.roles.keys() - old.roles - {r for each in result.principals.values() for r in each.roles}:
        del result.roles[name]
    for name, later in new.issuers.items():
        if (issuer := _narrowed_issuer(old.issuers[name], later)) is not None:
            result.issuers[name] = issuer
    if _has_administrator(new) and not _has_administrator(result):
        raise BackupError(
            "without the later grants, no principal could administer auth, because the earlier "
            "administrators were demoted. Use --skip-later all"
        )
    return result


def _has_administrator(access: Access) -> bool:
    needed = [Grant(access=operation_pb2.ACCESS_ADMIN, resource=operation_pb2.RESOURCE_AUTH)]
    return any(not _beyond(needed, access.grants(each.roles)) for each in access.principals.values())


def _beyond(grants: Iterable[Grant], limit: Iterable[Grant]) -> bool:
    return not all(map(Rights("", (), limit).includes, grants))


def _rate(old: Principal | Issuer, new: Principal | Issuer) -> int:
    """Returns the lower rate limit; 0 is unlimited."""
    return min(filter(None, (old.operations_per_second, new.operations_per_second)), default=0)


def _narrowed_role(old: AuthRole, new: AuthRole) -> AuthRole:
    if not _beyond(old.grants, new.grants):
        return old
    role = AuthRole(name=old.name)
    for grant in map(copy, (*new.grants, *old.grants)):
        for level in _LEVELS[_LEVELS.index(grant.access) :]:
            grant.access = level
            if not any(_beyond([grant], each.grants) for each in (old, new)) and _beyond(
                [grant], role.grants
            ):
                role.grants.append(grant)
    return role


def _narrowed_issuer(old: Issuer, new: Issuer) -> Issuer | None:
    """Returns None if the two have no audience or no key in common."""
    issuer, withdrawn = copy(old), _keys(old).keys() - _keys(new)
    if not (audiences := [each for each in _audiences(old) if each in _audiences(new)]):
        return None
    issuer.audience, *issuer.additional_audiences[:] = audiences
    if new.jwks_url != old.jwks_url:
        issuer.jwks_url = ""
    if withdrawn:
        kept = [key for identity, key in _keys(old).items() if identity not in withdrawn]
        if not kept and not issuer.jwks_url:
            return None
        issuer.jwks = jwks.encode(kept)
    issuer.required_claims.extend(each for each in new.required_claims if each not in old.required_claims)
    issuer.operations_per_second = _rate(old, new)
    if old.login_time_claim == "iat":
        issuer.login_time_claim = new.login_time_claim
    return issuer


def _audiences(issuer: Issuer) -> list[str]:
    return [issuer.audience, *issuer.additional_audiences]


def _keys(issuer: Issuer) -> dict[str, jwks.Jwk]:
    """By their contents, because another key can have the same ID."""
    return {jwks.identity(each): each for each in jwks.stored_keys(issuer.jwks)}


# --- descriptions ---------------------------------------------------------------------------------


def changes(old: Access, new: Access) -> Iterator[Change]:
    """Describes the `commands`. Names are quoted, because an intruder may have chosen them."""
    for kind, names in (
        ("role", old.roles.keys() - new.roles),
        ("principal", old.principals.keys() - new.principals),
        ("issuer", old.issuers.keys() - new.issuers),
    ):
        yield from (Change(f"{kind} {name!r} is deleted") for name in sorted(names))
    for role in _updated(old.roles, new.roles):
        subject, had = f"role {role.name!r}", old.grants([role.name])
        if role.name not in old.roles:
            yield Change(f"{subject} is created")
        limits = [
            old.grants(old.principals[n].roles) for n, p in new.principals.items() if role.name in p.roles
        ]
        for verb, grant in _differences(had, role.grants):
            widens = verb == "gains" and any(_beyond([grant], each) for each in limits)
            yield Change(f"{subject} {verb} {str(client_grants.Grant.of(grant))!r}", widens)
    for last in _updated(old.principals, new.principals):
        subject, first = f"principal {last.name!r}", old.principals[last.name]
        for verb, name in _differences(first.roles, last.roles):
            widens = verb == "gains" and _beyond(new.grants([name]), old.grants(first.roles))
            yield Change(f"{subject} {verb} the role {name!r}", widens)
        yield from _rate_changes(subject, first, last)
    for issuer in _updated(old.issuers, new.issuers):
        yield from _issuer_changes(old.issuers[issuer.name], issuer)


def _issuer_changes(old: Issuer, new: Issuer) -> Iterator[Change]:
    subject, every = f"issuer {old.name!r}", _keys(old) | _keys(new)
    for verb, identity in _differences(_keys(old), _keys(new)):
        yield Change(f"{subject} {verb} the key {every[identity].get('kid')!r}", verb == "gains")
    for verb, audience in _differences(_audiences(old), _audiences(new)):
        yield Change(f"{subject} {verb} the audience {audience!r}", verb == "gains")
    for verb, claim in _differences(old.required_claims, new.required_claims):
        yield Change(f"{subject} {verb} the required claim {claim!r}", verb == "loses")
    harmless = {"jwks_url": not new.jwks_url, "login_time_claim": _checks_no_fewer_logins(old, new)}
    for field in (*harmless, "audience_claim", "subject_claim", "user_id_prefix", "shared_users"):
        if (before := getattr(old, field)) != (after := getattr(new, field)):
            yield Change(f"{subject} changes {field} from {before!r} to {after!r}", not harmless.get(field))
    yield from _rate_changes(subject, old, new)


def _checks_no_fewer_logins(old: Issuer, new: Issuer) -> bool:
    before, after = (each.login_time_claim or issuers.LOGIN_TIME_CLAIM for each in (old, new))
    return before in ("iat", after)


def _rate_changes(subject: str, old: Principal | Issuer, new: Principal | Issuer) -> Iterator[Change]:
    if (rate := new.operations_per_second) != old.operations_per_second:
        yield Change(f"{subject} gets {rate or 'unlimited'} operations per second", rate != _rate(old, new))


def _differences(old: Collection[T], new: Collection[T]) -> Iterator[tuple[str, T]]:
    yield from (("loses", each) for each in old if each not in new)
    yield from (("gains", each) for each in new if each not in old)
