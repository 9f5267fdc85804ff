"""Permissions: an access level and its scope."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from kvraft.client.arguments import checked
from kvraft.client.kv.keys import KeyRange
from kvraft.v1 import auth_pb2, operation_pb2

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
