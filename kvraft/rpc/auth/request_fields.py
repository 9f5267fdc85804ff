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
from kvraft.v1 import kv_pb2, pipeline_pb2

Read = Callable[[Any], Sequence[Any]]
"""Returns what is set of a field of a request, or of all parts of what is repeated."""


class Kind(Enum):
    """What a field holds."""

    KEYS = auto()
    """A key, or a range of them."""
    USERS = auto()
    """A user or group, or several."""
    HELD = auto()
    """A lease or client, which has an owner of its own (`kvraft.machine.caller`)."""


_KINDS = {
    **dict.fromkeys(("key", "keys", "range"), Kind.KEYS),
    **dict.fromkeys(("user_id", "user_ids", "group_id"), Kind.USERS),
    **dict.fromkeys(("sender_id", "actor_id", "owner_id", "viewer_id"), Kind.USERS),
    **dict.fromkeys(("lease_id", "lease_ids", "client_id"), Kind.HELD),
}
"""By the name of the field."""


class Field(NamedTuple):
    """One of them."""

    name: str
    kind: Kind
    read: Read
    is_owner: bool = True
    """Whether it says whose data it is, and not who does it."""


_FIELDS: dict[type[Message], tuple[Field, ...]] = {
    pipeline_pb2.WriteBatch: (
        Field("key", Kind.KEYS, lambda batch: [key for each in batch.commands if (key := each.put.key)]),
    ),
    kv_pb2.BatchWriteRequest: (
        Field("key", Kind.KEYS, lambda batch: [each.put.key or each.delete.key for each in batch.operations]),
    ),
}
"""Those of requests that were seen. From the start on, of those with which several operations of the same
kind are admitted together."""


def fields_of(operation: Operation, request: type[Message]) -> tuple[Field, ...]:
    """Returns those of the requests of an operation."""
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
    """Returns what reads the end of a path."""
    descriptor: Any = request.DESCRIPTOR
    field = descriptor.fields_by_name[path[0]]
    if field.is_repeated or field.message_type is not None:
        return partial(_values, path=path)
    value_of = attrgetter(path[0])  # of most: a name or a key

    def read(message: Any) -> Sequence[Any]:
        return (value,) if (value := value_of(message)) else ()

    return read


def _values(message: Any, path: Sequence[str]) -> Sequence[Any]:
    """Returns what is set at the end of a path."""
    for name in path:
        found = getattr(message, name)
        if isinstance(found, Message) and not message.HasField(name):
            return ()
        message = found
    if isinstance(message, (str, bytes, int)):
        return (message,) if message else ()
    return (message,) if isinstance(message, Message) else message
