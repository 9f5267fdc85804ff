"""Parses JSON requests into API messages.

protobuf's parser accepts an empty string or list as an empty object, and skips invalid base64. The resulting
empty value may select everything. So here a message must be an object, its names must be distinct fields, and
bytes must be base64. The reserved name of a removed field is ignored, as its number is in binary requests.

That parser is also slow. `_copy` handles the usual spelling of valid requests, and leaves everything else,
including every error, to the parser.
"""

from __future__ import annotations

import json
import re
from binascii import a2b_base64
from codecs import BOM_UTF8
from collections.abc import Callable, Mapping
from functools import cache, lru_cache
from typing import Any, TypeVar, cast

from google.protobuf import json_format
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.descriptor_pb2 import DescriptorProto
from google.protobuf.message import Message

from kvraft.api import request_limits
from kvraft.api.limits import NUMBER_MAX, REQUEST_DEPTH_MAX, REQUEST_VALUES_MAX
from kvraft.client.errors import FieldViolation, InvalidArgument
from kvraft.proxy.parsing import check_json, checked, invalid, is_cheap_json, off_loop
from kvraft.v1 import contact_pb2, kv_pb2

_WELL_KNOWN_LENGTH_MAX = 256
"""Of a time, duration or field mask: protobuf parses these strings character by character."""
_BASE64 = re.compile(r"[A-Za-z0-9+/_-]*+={0,2}")
"""In both of its alphabets."""
_SHAPES_MAX = 1_024

MessageT = TypeVar("MessageT", bound=Message)


def read(text: str | bytes, message: MessageT) -> MessageT:
    """Parses text into a message, and returns the message. Raises InvalidArgument."""
    data = text.encode() if isinstance(text, str) else text
    # The containers of batches also have a higher limit, but only in binary.
    is_upload = isinstance(message, contact_pb2.UploadContactsRequest)
    check_json(data, request_limits.values_max_of(message.DESCRIPTOR) if is_upload else REQUEST_VALUES_MAX)
    try:
        found = _parse(data.removeprefix(BOM_UTF8).decode())
        if _try_copy(message, found):
            return message
        # This fails at half a character ("\ud800"), and at infinite numbers (1e999).
        json.dumps(found, ensure_ascii=False, allow_nan=False).encode()
    except (ValueError, RecursionError) as error:
        raise invalid(f"the request is not JSON: {error}") from None
    return _check_and_parse(message, found)


def parse(data: bytes) -> object:
    """Returns the JSON value of a text, for `fill`. Raises InvalidArgument."""
    check_json(data)
    try:
        found = _parse(data.decode())
        if b"\\u" in data:
            json.dumps(found, ensure_ascii=False).encode()  # fails at half a character
    except (ValueError, RecursionError) as error:
        raise invalid(f"the request is not JSON: {error}") from None
    return found


def read_request(text: bytes, message: MessageT) -> MessageT:
    """Like `read`, for a whole request, whose limits it checks."""
    return _within_limits(read(text, message))


async def read_off_loop(text: str | bytes, message: MessageT) -> MessageT:
    """Like `read_request`, but an expensive text does not block the event loop."""
    data = text.encode() if isinstance(text, str) else text
    return read_request(data, message) if is_cheap_json(data) else await off_loop(read_request, data, message)


def fill(message: MessageT, found: object) -> MessageT:
    """Completes a request with a JSON value, checks its limits, and returns it. Raises InvalidArgument."""
    return _within_limits(message if _try_copy(message, found) else _check_and_parse(message, found))


def _within_limits(message: MessageT) -> MessageT:
    checked(request_limits.check, message)
    return message


def _check_and_parse(message: MessageT, found: object) -> MessageT:
    _check(cast(Descriptor, message.DESCRIPTOR), found, "the request")
    try:
        return json_format.ParseDict(found, message)  # type: ignore[arg-type]
    except json_format.ParseError as error:
        raise invalid(str(error)) from None


def read_revision(header: str, text: str) -> int:
    """Parses a header that holds a revision or sequence number. Raises InvalidArgument."""
    if text.isdecimal() and len(text) <= len(str(NUMBER_MAX)) and int(text) <= NUMBER_MAX:
        return int(text)
    raise invalid(f"{header} must be a revision or sequence number, not {text[:50]!r}")


@cache
def has_fields(message: Descriptor) -> bool:
    """Returns whether JSON writes a message as an object of its fields: times are texts, and a map has names
    of its own."""
    return not (message.file.package == "google.protobuf" or message.GetOptions().map_entry)


@cache
def fields_of(message: Descriptor) -> Mapping[str, FieldDescriptor]:
    """Returns the fields of a message, each by both of its names."""
    return {name: field for field in message.fields for name in (field.name, field.json_name)}


@cache
def reserved_names(message: Descriptor) -> frozenset[str]:
    """Returns both names of each removed field of a message."""
    definition = DescriptorProto()
    message.CopyToProto(definition)
    names = definition.reserved_name
    json_names = [re.sub(r"_(.)", lambda match: match[1].upper(), name) for name in names]
    return frozenset([*names, *json_names])


def _object(pairs: list[tuple[str, object]]) -> dict[str, object]:
    found = dict(pairs)
    if len(found) < len(pairs):
        raise ValueError("an object has a duplicate key")
    return found


_parse = json.JSONDecoder(object_pairs_hook=_object).decode


def _check(message: Descriptor, found: object, name: str, depth: int = 0, path: str = "") -> None:
    """Raises InvalidArgument unless it is an object with fields of a message. Drops reserved names. `path`
    precedes the names of its fields in an error."""
    if not isinstance(found, dict):
        raise invalid(f"{name} is not a JSON object")
    if depth == REQUEST_DEPTH_MAX:
        raise invalid(f"{name} is nested too deeply; the limit is {REQUEST_DEPTH_MAX} levels")
    for each in reserved_names(message).intersection(found):
        del found[each]
    known: set[str] = set()
    for each, value in found.items():
        field = fields_of(message).get(each)
        if field is None:
            raise invalid(f"{message.name} has no field {each!r}")
        if field.name in known:
            raise invalid(f"{message.name} has {field.name} twice")
        known.add(field.name)
        is_list = field.is_repeated and isinstance(value, list)
        for index, part in enumerate(value if is_list else [value]):
            _check_value(field, part, depth, f"{path}{field.name}{f'[{index}]' if is_list else ''}.")
    if message is kv_pb2.DeleteRangeRequest.DESCRIPTOR and found.get("range") is None:
        # During an upgrade, a node of 0.9.0 would delete every key.
        problem = "is not set; to delete every key, set it to an empty range"
        violations = (FieldViolation(f"{path}range", problem),)
        raise InvalidArgument(f"{path}range {problem}", reason="INVALID_ARGUMENT", violations=violations)


def _check_value(field: FieldDescriptor, value: object, depth: int, path: str) -> None:
    """Raises InvalidArgument for what protobuf would pass over."""
    if value is None:
        return
    if field.message_type is not None and has_fields(field.message_type):
        _check(field.message_type, value, field.name, depth + 1, path)
    elif field.message_type is not None and isinstance(value, str) and len(value) > _WELL_KNOWN_LENGTH_MAX:
        raise invalid(f"{field.name} is longer than {_WELL_KNOWN_LENGTH_MAX} characters")
    elif field.type == FieldDescriptor.TYPE_BYTES and isinstance(value, str) and not _BASE64.fullmatch(value):
        raise invalid(f"{field.name} is not base64")


# --- the fast path ----------------------------------------------------------------------------

_Step = tuple[str, bool, Callable[[Any], object] | None]
"""A field's name, whether it is repeated, and the conversion of its values; None for messages."""


def _try_copy(message: Message, found: object) -> bool:
    """Returns whether all of `found` was copied. If not, the parser overwrites the part that was."""
    try:
        _copy(message, found, 0)
    except (ValueError, TypeError, KeyError):
        return False
    return True


def _copy(message: Any, found: object, depth: int) -> None:
    if type(found) is not dict or depth == REQUEST_DEPTH_MAX:
        raise TypeError
    for (name, is_repeated, convert), value in zip(_steps(message.DESCRIPTOR, *found), found.values()):  # noqa: B905
        if is_repeated:
            if type(value) is not list:
                raise TypeError
            message.ClearField(name)
            items = getattr(message, name)
            if convert is not None:
                items.extend(map(convert, value))
            else:
                for item in value:
                    _copy(items.add(), item, depth + 1)
        elif convert is not None:
            setattr(message, name, convert(value))
        else:
            nested = getattr(message, name)
            nested.SetInParent()
            _copy(nested, value, depth + 1)


@lru_cache(_SHAPES_MAX)
def _steps(message: Descriptor, *names: str) -> list[_Step]:
    """Returns how to copy an object with these names. Raises unless they are distinct, ordinary fields."""
    fields = [fields_of(message)[name] for name in names]
    places = {field.containing_oneof or field for field in fields}
    if len(places) < len(fields) or message is kv_pb2.DeleteRangeRequest.DESCRIPTOR:
        raise ValueError
    return [(field.name, field.is_repeated, _conversion_of(field)) for field in fields]


def _conversion_of(field: FieldDescriptor) -> Callable[[Any], object] | None:
    if field.message_type is not None:
        if not has_fields(field.message_type):
            raise TypeError
        return None
    if field.enum_type is not None:
        return {value.name: value.number for value in field.enum_type.values}.__getitem__
    return _bytes if field.type == FieldDescriptor.TYPE_BYTES else _CONVERSIONS[field.cpp_type]


def _bytes(value: str) -> bytes:
    data = a2b_base64(value, strict_mode=True)
    if len(value) != (len(data) + 2) // 3 * 4:
        raise ValueError
    return data


def _integer(value: object) -> int:
    if type(value) is int:
        return value
    if type(value) is str and value.isascii() and value.isdigit():
        return int(value)
    raise TypeError


def _boolean(value: object) -> bool:
    if type(value) is not bool:
        raise TypeError
    return value


_CONVERSIONS: Mapping[int, Callable[[Any], object]] = {
    FieldDescriptor.CPPTYPE_INT32: _integer,
    FieldDescriptor.CPPTYPE_UINT32: _integer,
    FieldDescriptor.CPPTYPE_INT64: _integer,
    FieldDescriptor.CPPTYPE_UINT64: _integer,
    FieldDescriptor.CPPTYPE_BOOL: _boolean,
    FieldDescriptor.CPPTYPE_STRING: str.encode,  # fails for other types and for half a character
}
