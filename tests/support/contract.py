"""What the messages of the contract can carry: operations inside of others."""

from __future__ import annotations

from collections.abc import Iterator

from google.protobuf import message_factory
from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message

from kvraft.api.operations import operations


def parts(message: Descriptor, above: tuple[Descriptor, ...] = ()) -> Iterator[tuple[str, type[Message]]]:
    """Returns the operations that a message carries, but not those inside of these, each after the fields
    that lead to it: `writes.commands.put`."""
    for field in message.fields:
        inner = field.message_type
        if inner is None:
            continue
        request = message_factory.GetMessageClass(inner)
        if request in operations():
            yield field.name, request
        elif inner not in above:
            for path, part in parts(inner, (*above, message)):
                yield f"{field.name}.{path}", part
