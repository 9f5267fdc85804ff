"""The request fields that name the data's owner and the actor, as listed in the table of operations. A
field's suffix determines what it holds."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import Enum, auto
from functools import partial
from operator import attrgetter
from typing import Any, NamedTuple

from google.protobuf.message import Message

from kvraft.api.operations import Operation
from kvraft.v1 import group_pb2, kv_pb2, message_pb2, pipeline_pb2

IMPORTS = (group_pb2.ImportGroupRequest, message_pb2.ImportHistoryRequest)
"""These requests create users and write in their names, so they need access to all users."""
Read = Callable[[Any], Sequence[Any]]
"""Returns the non-empty values of a request field, as a sequence even if it is not repeated."""


class Kind(Enum):
    """What a field holds."""

    KEYS = auto()
    """A key, or a range of them."""
    USERS = auto()
    """A user or group, or several."""
    HELD = auto()
    """The ID of a lease or client, whose owner the state machine checks (`kvraft.machine.caller`)."""


_KINDS = {
    **dict.fromkeys(("key", "keys", "range"), Kind.KEYS),
    **dict.fromkeys(("user_id", "user_ids", "group_id"), Kind.USERS),
    **dict.fromkeys(("sender_id", "actor_id", "owner_id", "viewer_id"), Kind.USERS),
    **dict.fromkeys(("lease_id", "lease_ids", "client_id"), Kind.HELD),
}
"""The kind of each field, by its name."""


class Field(NamedTuple):
    """A request field that authorization depends on."""

    name: str
    kind: Kind
    read: Read
    is_owner: bool = True
    """True if it names the data's owner, False if it names the actor."""


_FIELDS: dict[type[Message], tuple[Field, ...]] = {
    pipeline_pb2.WriteBatch: (
        Field("key", Kind.KEYS, lambda batch: [key for each in batch.commands if (key := each.put.key)]),
    ),
    kv_pb2.BatchWriteRequest: (
        Field("key", Kind.KEYS, lambda batch: [each.put.key or each.delete.key for each in batch.operations]),
    ),
}
"""A cache by request type. The initial entries are for batches, whose puts and deletes are admitted
together."""


def fields_of(operation: Operation, request: type[Message]) -> tuple[Field, ...]:
    """Returns the owner and actor fields of an operation's request type."""
    known = _FIELDS.get(request)
    if known is not None:
        return known
    found = []
    for paths, is_owner in ((operation.owners, True), (operation.actors, False)):
        for path in (each.split(".") for each in paths):
            found.append(Field(path[-1], _KINDS[path[-1]], _reader(request, path), is_owner))
    fields = _FIELDS[request] = tuple(found)
    return fields


def _reader(request: type[Message], path: Sequence[str]) -> Read:
    """Returns a function that reads the field at a path."""
    descriptor: Any = request.DESCRIPTOR
    field = descriptor.fields_by_name[path[0]]
    if field.is_repeated or field.message_type is not None:
        return partial(_values, path=path)
    value_of = attrgetter(path[0])  # the fast path for a scalar field, such as an ID or a key

    def read(message: Any) -> Sequence[Any]:
        return (value,) if (value := value_of(message)) else ()

    return read


def _values(message: Any, path: Sequence[str]) -> Sequence[Any]:
    """Returns the values of the field at a path; none if it or an enclosing message is unset."""
    for name in path:
        found = getattr(message, name)
        if isinstance(found, Message) and not message.HasField(name):
            return ()
        message = found
    if isinstance(message, (str, bytes, int)):
        return (message,) if message else ()
    return (message,) if isinstance(message, Message) else message
