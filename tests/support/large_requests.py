"""Encoded requests at and past each limit of the protos."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

from kvraft.api.protowire import Writer
from kvraft.api.request_limits import items_max
from kvraft.v1 import operation_pb2

UNKNOWN_FIELD = b"\xf8\x7f\x00"
"""Number 2,047, with the value 0."""


class ListField(NamedTuple):
    """A repeated or map field, and the fields that lead to it from a request."""

    path: tuple[Any, ...]

    @property
    def name(self) -> str:
        """The field, as errors name it."""
        *outer, last = self.path
        return ".".join(
            [*(f"{each.name}[0]" if each.is_repeated else each.name for each in outer), last.name]
        )

    @property
    def limit(self) -> int:
        return items_max(self.path[-1])

    @property
    def part(self) -> ListField | None:
        """The same list within the message that is checked alone, if there is one."""
        for position, field in enumerate(self.path):
            if field.GetOptions().Extensions[operation_pb2.checked_alone] and field is not self.path[-1]:
                return ListField(self.path[position + 1 :])
        return None

    def request(self, count: int, *, is_packed: bool = True) -> bytes:
        """Returns a request whose list has this many empty entries, or zeros."""
        *outer, last = self.path
        if last.type in (last.TYPE_MESSAGE, last.TYPE_STRING, last.TYPE_BYTES):
            data = delimited(last.number, b"") * count
        elif is_packed:
            data = delimited(last.number, bytes(count))
        else:
            writer = Writer()
            writer.integer(last.number, 1)
            data = (writer.take()[:-1] + b"\0") * count
        for field in reversed(outer):
            data = delimited(field.number, data)
        return data


def lists_of(message: Any, above: tuple[Any, ...] = ()) -> Iterator[ListField]:
    """Yields every list that a message can hold. A recursive field is followed once."""
    for field in message.fields:
        if field.is_repeated:
            yield ListField((*above, field))
        if field.message_type is not None and field not in above:
            yield from lists_of(field.message_type, (*above, field))


def delimited(number: int, value: bytes) -> bytes:
    """Returns a length-delimited field."""
    writer = Writer()
    writer.data(number, value)
    return writer.take()
