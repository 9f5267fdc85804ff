"""The users and groups that a request names as the owners of its data."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache
from operator import attrgetter
from typing import Any

from google.protobuf.message import Message

from kvraft.api.key_requests import key_owner
from kvraft.api.operations import operations
from kvraft.client.wire.method import Method
from kvraft.v1 import pipeline_pb2

_BATCH_SEND = "/kvraft.v1.MessageService/BatchSendMessages"
_Getter = Callable[[Message], "str | Sequence[str]"]


@cache
def _getters(paths: tuple[str, ...]) -> tuple[_Getter, ...]:
    return tuple(attrgetter(path) for path in paths if path.endswith(("user_id", "user_ids", "group_id")))


def has_owner(method: Method[Any], request: Message) -> bool:
    """Returns whether a request names an owner of keys, or its RPC can name a user or group."""
    return bool(_getters(method.owners) or key_owner(request)) or method.path == _BATCH_SEND


def owners_of(method: Method[Any], request: Any) -> Sequence[str]:
    """Returns the users or groups whose data a request reads or changes."""
    if owner_id := key_owner(request):
        return (owner_id,)
    if method.path == _BATCH_SEND:
        return [each.message.user_id or each.message.group_id for each in request.requests]
    return _named(method.owners, request)


def _named(paths: tuple[str, ...], request: Message) -> Sequence[str]:
    """Returns the IDs in the first owner field that is set."""
    for getter in _getters(paths):
        if found := getter(request):
            return (found,) if isinstance(found, str) else found
    return ()


def owner_of_command(command: pipeline_pb2.WriteCommand) -> str:
    """Returns the user, group or owner of keys that a write changes, or an empty string."""
    kind = command.user_data.WhichOneof("command")
    if kind is None:
        name = command.WhichOneof("command")
        return "" if name is None else key_owner(getattr(command, name))
    request = getattr(command.user_data, kind)
    owners = _named(operations()[type(request)].owners, request)
    return owners[0] if owners else ""
