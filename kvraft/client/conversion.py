"""Converts protobuf messages to hand-written dataclasses with the same field names.

Generated types and the results of frequent calls copy their fields one by one, which is faster.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import fields
from datetime import UTC, datetime
from functools import cache, partial
from operator import attrgetter
from types import UnionType
from typing import Any, TypeVar, get_args, get_origin, get_type_hints

from google.protobuf.message import Message

ResultT = TypeVar("ResultT")
_Convert = Callable[[Any], Any]


def convert(result_type: type[ResultT], message: Message, /, **given: object) -> ResultT:
    """Takes the fields that are not `given` from the message, and converts each to its annotated type. An
    optional one is None if it is not set. A nested type is converted by its method `of`, if it has one."""
    readers = _readers(result_type, *given)  # type: ignore[arg-type]  # classes are hashable
    return result_type(**{name: read(message) for name, read in readers}, **given)


@cache
def _readers(result_type: Any, *given: str) -> list[tuple[str, _Convert]]:
    hints = get_type_hints(result_type)
    names = [each.name for each in fields(result_type) if each.name not in given]
    return [(name, _reader(name, hints[name])) for name in names]


def _reader(name: str, hint: Any) -> _Convert:
    if get_origin(hint) is UnionType:
        read = _reader(name, get_args(hint)[0])
        return lambda message: read(message) if message.HasField(name) else None
    to_value = _converter(hint)
    return attrgetter(name) if to_value is None else lambda message: to_value(getattr(message, name))


def _converter(hint: Any) -> _Convert | None:
    if hint is datetime:
        return lambda timestamp: timestamp.ToDatetime(UTC)
    if get_origin(hint) is tuple:
        to_item = _converter(get_args(hint)[0])
        return tuple if to_item is None else lambda items: tuple(map(to_item, items))
    if get_origin(hint) in (dict, Mapping):
        return lambda entries: dict(sorted(entries.items()))
    return getattr(hint, "of", partial(convert, hint) if hasattr(hint, "__dataclass_fields__") else None)
