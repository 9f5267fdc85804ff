"""RBAC: checks the grants of a principal's roles against the table of operations.

Each operation names the request fields that hold the data's owner and the actor (`request_fields`), so a new
operation needs no code here.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from operator import attrgetter
from typing import Any

from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.api.key_requests import key_owner
from kvraft.api.operations import Operation
from kvraft.api.reasons import Reason
from kvraft.machine.caller import Caller
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.accounts.conversation_settings import concerns_peer
from kvraft.rpc.auth.request_fields import IMPORTS, Field, Kind, fields_of
from kvraft.rpc.core.rules import invalid
from kvraft.rpc.kv.kv_requests import Bounds, check_range
from kvraft.v1 import auth_pb2, operation_pb2
from kvraft.v1.message_pb2 import UpdateConversationSettingsRequest
from kvraft.wire.rate_limit import Pace

_READ, _WRITE, _ADMIN = operation_pb2.ACCESS_READ, operation_pb2.ACCESS_WRITE, operation_pb2.ACCESS_ADMIN
_ACCESS_WORDS = {_READ: "read", _WRITE: "write", _ADMIN: "administer"}
_KEYS, _USERS = Kind.KEYS, Kind.USERS
_getter = cache(attrgetter)


class Rights:
    """The permissions of a principal, indexed by access level. Immutable."""

    __slots__ = (
        "_keys",
        "_may_write",
        "_prefixes",
        "_resources",
        "_users",
        "caller",
        "expire_ms",
        "grants",
        "pace",
        "principal",
        "roles",
    )

    def __init__(
        self,
        principal: str,
        roles: Iterable[str],
        grants: Iterable[auth_pb2.Grant],
        *,
        revision: int = 0,
        expire_ms: int = 0,
        pace: Pace | None = None,
    ) -> None:
        """`revision` is that of the last change of the auth rows. `expire_ms` is when the caller's token
        expires; 0: never."""
        self.expire_ms = expire_ms
        self.pace = pace
        self.principal = principal
        self.roles = tuple(roles)
        self.grants = tuple(grants)
        self._keys = {access: _merged(self._of(access, "keys")) for access in (_READ, _WRITE)}
        self._prefixes = {
            access: tuple(each.start for each in granted if each.end == prefix_end(each.start))
            for access, granted in self._keys.items()
        }
        """The granted key ranges that are prefixes, as nearly all are. One `startswith` checks them all."""
        self._users = {
            access: tuple(grant.users for grant in self._of(access, "users")) for access in _ACCESS_WORDS
        }
        self._resources = {
            access: {grant.resource for grant in self._of(access, "resource")} for access in _ACCESS_WORDS
        }
        self._may_write = any(grant.access >= _WRITE for grant in self.grants)
        is_operator = operation_pb2.RESOURCE_CLUSTER in self._resources[_ADMIN]
        self.caller = Caller(principal, is_operator, revision)

    @property
    def allows(self) -> object:
        """The grants, by which a change of permissions is detected."""
        return self.grants

    def _of(self, access: operation_pb2.Access, scope: str) -> Iterator[auth_pb2.Grant]:
        """Yields the grants of a scope that allow `access`. A higher level includes the lower ones."""
        return (
            grant for grant in self.grants if grant.access >= access and grant.WhichOneof("scope") == scope
        )

    def check(self, operation: Operation, request: Message | None) -> None:
        """Raises RequestError (FORBIDDEN) unless the grants allow the operation. One without an `access` is
        only a container, whose parts are checked separately."""
        access = operation.access
        if not access:
            return
        if access not in _ACCESS_WORDS:
            raise RequestError.of(Reason.FORBIDDEN)
        if operation.resource:
            if operation.name == "ListAuditEntries" and self._may_use(_READ, operation_pb2.RESOURCE_ALL_DATA):
                return  # a backup contains the audit log, and a restore needs its erasure entries
            if not self._may_use(access, operation.resource):
                if (operation.resource, access) == (operation_pb2.RESOURCE_CLUSTER, _WRITE):
                    # A library registers before its first write, so the user has not asked for this call.
                    raise self._forbidden(access, "any keys or data of users: its roles allow no writes")
                raise self._forbidden(access, _resource_name(operation.resource))
            return
        if request is None:
            return  # a stream opens, and each of its requests is checked
        fields = fields_of(operation, type(request))
        names_owner = False
        for field in fields:
            if values := field.read(request):
                names_owner |= field.is_owner
                self._check_values(access, field, values)
        if not names_owner or type(request) in IMPORTS:
            self._check_all(access, fields)
        if owner_id := key_owner(request):  # a grant for keys alone covers no owner's
            self._check_users(access, [owner_id])
        for path in operation.parties:
            if party_id := _getter(path)(request):
                self._check_users(access, [party_id])
        if isinstance(request, UpdateConversationSettingsRequest) and concerns_peer(request):
            self._check_users(access, [request.peer_id])  # it changes the peer's settings too

    def includes(self, wanted: auth_pb2.Grant) -> bool:
        """Returns whether the principal has all of a grant. Raises RequestError if the grant is invalid."""
        access = wanted.access
        match wanted.WhichOneof("scope"):
            case "keys" if access in self._keys:
                return self._covers(access, *check_range(wanted.keys))
            case "users" if access in self._users:
                return wanted.users.startswith(self._users[access])
            case "resource" if access in self._resources:
                if wanted.resource in (operation_pb2.RESOURCE_PUSH_FEED, operation_pb2.RESOURCE_CHANGE_FEED):
                    return self._may_use(access, wanted.resource)
                return wanted.resource in self._resources[access]
            case _:
                raise invalid("can", "is not a grantable resource")

    def _may_use(self, access: operation_pb2.Access, resource: operation_pb2.Resource) -> bool:
        """Returns whether a resource is granted, directly or by a grant that implies it."""
        if resource in (operation_pb2.RESOURCE_NODE, operation_pb2.RESOURCE_STREAM):
            return True
        if resource == operation_pb2.RESOURCE_CLUSTER and access == _WRITE:
            return self._may_write  # registering a client, which every writer needs
        if resource == operation_pb2.RESOURCE_PUSH_FEED and "" in self._users[access]:
            return True  # the feed holds only data of users
        if resource == operation_pb2.RESOURCE_CHANGE_FEED and "" in self._users[_ADMIN]:
            return True  # such a caller may export every user
        return resource in self._resources[access]

    def _check_values(self, access: operation_pb2.Access, field: Field, values: Sequence[Any]) -> None:
        """Raises RequestError unless the keys, users or leases that a field names are granted."""
        if field.kind is _KEYS:
            prefixes = self._prefixes[access]
            for value in values:
                if isinstance(value, bytes):
                    is_granted = value.startswith(prefixes) or self._covers(access, value, value + b"\0")
                else:
                    is_granted = self._covers(access, *check_range(value))
                if not is_granted:
                    raise self._forbidden(access, "these keys")
        elif field.kind is _USERS:
            self._check_users(access, values)
        else:
            self._check_held(access)

    def _check_users(self, access: operation_pb2.Access, owner_ids: Sequence[str]) -> None:
        """Raises RequestError unless each ID starts with a granted prefix."""
        granted = self._users[access]
        for owner_id in owner_ids:
            if not owner_id.startswith(granted):
                raise self._forbidden(access, f"data of {owner_id!r}")

    def _check_held(self, access: operation_pb2.Access) -> None:
        """Leases and clients have no grants of their own: changing them needs write access to anything."""
        if access > _READ and not self._may_write:
            raise self._forbidden(access, "leases")

    def _check_all(self, access: operation_pb2.Access, fields: Iterable[Field]) -> None:
        """Checks a request that names no owner. It covers all keys or users, or creates a lease or client."""
        kinds = {field.kind for field in fields if field.is_owner}
        if Kind.KEYS in kinds and not self._covers(access, b"", b""):
            raise self._forbidden(access, "all keys")
        if Kind.USERS in kinds and "" not in self._users[access]:
            raise self._forbidden(access, "data of all users")
        if Kind.HELD in kinds:
            self._check_held(access)

    def _covers(self, access: operation_pb2.Access, start: bytes, end: bytes) -> bool:
        """Returns whether all of [start, end) is granted. An empty `end` is unbounded."""
        return any(
            granted.start <= start and (not granted.end or (end and end <= granted.end))
            for granted in self._keys[access]
        )

    def _forbidden(self, access: operation_pb2.Access, what: str) -> RequestError:
        return RequestError.of(
            Reason.FORBIDDEN, f"{self.principal!r} has no permission to {_ACCESS_WORDS[access]} {what}"
        )


def _merged(grants: Iterable[auth_pb2.Grant]) -> tuple[Bounds, ...]:
    """Returns the key ranges of grants, merged where they overlap or touch, so that a request may span
    several."""
    found: list[Bounds] = []
    for bounds in sorted(check_range(grant.keys) for grant in grants):
        if found and (not found[-1].end or bounds.start <= found[-1].end):
            ends = (found[-1].end, bounds.end)
            found[-1] = Bounds(found[-1].start, b"" if b"" in ends else max(ends))
        else:
            found.append(bounds)
    return tuple(found)


def _resource_name(resource: operation_pb2.Resource) -> str:
    return {
        operation_pb2.RESOURCE_CLUSTER: "the cluster",
        operation_pb2.RESOURCE_AUTH: "auth settings",
        operation_pb2.RESOURCE_ALL_DATA: "all stored data",
        operation_pb2.RESOURCE_PUSH_FEED: "the push feed",
        operation_pb2.RESOURCE_CHANGE_FEED: "the change feed",
    }[resource]
