"""Converts protobuf messages and enums to the dataclasses and enums that use the same names.

The results of frequent calls, such as gets, sends and deliveries, copy their fields by hand, which is faster.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import fields
from datetime import UTC, datetime
from enum import Enum
from functools import cache, partial
from operator import attrgetter
from types import UnionType
from typing import Any, TypeVar, get_args, get_origin, get_type_hints

from google.protobuf.descriptor import EnumDescriptor
from google.protobuf.message import Message

ResultT = TypeVar("ResultT")
EnumT = TypeVar("EnumT", bound=Enum)
_Convert = Callable[[Any], Any]


def convert(result_type: type[ResultT], message: Message, /, **given: object) -> ResultT:
    """Takes the fields that are not `given` from the message, and converts each to its annotated type. An
    optional one is None if it is not set. A nested type is converted by its method `of`, if it has one."""
    readers = _readers(result_type, *given)  # type: ignore[arg-type]  # classes are hashable
    return result_type(**{name: read(message) for name, read in readers}, **given)


def members_by_number(enum_type: type[EnumT], descriptor: EnumDescriptor) -> dict[int, EnumT]:
    """Maps each protobuf value to the member of the same name, if there is one. Protobuf names have a prefix,
    such as `ROLE_` if value 0 is `ROLE_UNSPECIFIED`."""
    prefix = descriptor.values_by_number[0].name.removesuffix("UNSPECIFIED")
    members = {prefix + each.name: each for each in enum_type}
    return {value.number: members[value.name] for value in descriptor.values if value.name in members}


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
