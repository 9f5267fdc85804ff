"""Permissions: an access level and its scope."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.client.arguments import checked
from kvraft.client.grant_kinds import ACCESS_NUMBERS, RESOURCE_NUMBERS, Access, Resource
from kvraft.client.kv.keys import KeyRange
from kvraft.v1 import auth_pb2

FORM = "ACCESS:keys:PREFIX, ACCESS:users:PREFIX or ACCESS:RESOURCE"
"""The syntax of a grant."""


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
        access = Access.of(message.access)
        match message.WhichOneof("scope"):
            case "keys":
                keys = message.keys
                return cls(
                    access, KeyRange.prefix(keys.prefix) if keys.prefix else KeyRange(keys.start, keys.end)
                )
            case "users":
                return cls(access, Users(message.users))
            case _:
                return cls(access, Resource.of(message.resource))

    def to_message(self) -> auth_pb2.Grant:
        message = auth_pb2.Grant(access=ACCESS_NUMBERS[self.access])
        match self.scope:
            case KeyRange():
                message.keys.CopyFrom(self.scope.to_message())
            case Users():
                message.users = self.scope.prefix
            case Resource():
                message.resource = RESOURCE_NUMBERS[self.scope]
        return message
