"""JSON that callers write, as messages of the contract.

protobuf's own parser takes an empty text or list for an object without fields, and passes over what is no
base64. What is left is empty, and that may mean everything. So here an object has to stand wherever the
contract has a message, each of its names has to be another field, and bytes are base64.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from functools import cache
from typing import TypeVar, cast

from google.protobuf import json_format
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from kvraft.api.limits import NUMBER_MAX
from kvraft.proxy.parsing import check_json, invalid, is_cheap_json, off_loop
from kvraft.v1 import kv_pb2

DEPTH_MAX = 32
_WELL_KNOWN_LENGTH_MAX = 256
"""Of a time, duration or field mask: protobuf parses these strings character by character."""
_BASE64 = re.compile(r"[A-Za-z0-9+/_-]*+={0,2}")
"""In both of its alphabets."""
_EVERY_KEY = (
    'DeleteRange requires a range; to delete every key, pass an empty one: {"range": {}}, or '
    "`range.prefix=` in a query"
)

MessageT = TypeVar("MessageT", bound=Message)


def read(text: str | bytes, message: MessageT) -> MessageT:
    """Puts what a text says into a message, and returns it. Raises InvalidArgument."""
    data = text.encode() if isinstance(text, str) else text
    check_json(data)
    try:
        found = json.loads(data.decode("utf-8-sig"), object_pairs_hook=_object)
        # This fails at half a character ("\ud800"), and at infinite numbers (1e999).
        json.dumps(found, ensure_ascii=False, allow_nan=False).encode()
    except (ValueError, RecursionError) as error:
        raise invalid(f"the request is not JSON: {error}") from None
    return fill(message, found)


async def read_off_loop(text: str | bytes, message: MessageT) -> MessageT:
    """Like `read`, but an expensive text does not block the event loop."""
    data = text.encode() if isinstance(text, str) else text
    return read(data, message) if is_cheap_json(data) else await off_loop(read, data, message)


def fill(message: MessageT, found: object) -> MessageT:
    """Puts what was found in JSON into a message, and returns it. Raises InvalidArgument."""
    _check(cast(Descriptor, message.DESCRIPTOR), found, "the request")
    try:
        return json_format.ParseDict(found, message)  # type: ignore[arg-type]
    except json_format.ParseError as error:
        raise invalid(str(error)) from None


def read_revision(header: str, text: str) -> int:
    """Returns the number in a header, which is one that a caller was told: of a revision, or of a message.
    Raises InvalidArgument."""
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


def _object(pairs: list[tuple[str, object]]) -> dict[str, object]:
    found = dict(pairs)
    if len(found) < len(pairs):
        raise ValueError("an object has a duplicate key")
    return found


def _check(message: Descriptor, found: object, name: str, depth: int = 0) -> None:
    """Raises InvalidArgument unless it is an object with fields of a message."""
    if not isinstance(found, dict):
        raise invalid(f"{name} is not a JSON object")
    if depth == DEPTH_MAX:
        raise invalid(f"{name} is nested too deeply; the limit is {DEPTH_MAX} levels")
    known: set[str] = set()
    for each, value in found.items():
        field = fields_of(message).get(each)
        if field is None:
            raise invalid(f"{message.name} has no field {each!r}")
        if field.name in known:
            raise invalid(f"{message.name} has {field.name} twice")
        known.add(field.name)
        for part in value if field.is_repeated and isinstance(value, list) else [value]:
            _check_value(field, part, depth)
    if message is kv_pb2.DeleteRangeRequest.DESCRIPTOR and found.get("range") is None:
        raise invalid(_EVERY_KEY)


def _check_value(field: FieldDescriptor, value: object, depth: int) -> None:
    """Raises InvalidArgument for what protobuf would pass over."""
    if value is None:
        return
    if field.message_type is not None and has_fields(field.message_type):
        _check(field.message_type, value, field.name, depth + 1)
    elif field.message_type is not None and isinstance(value, str) and len(value) > _WELL_KNOWN_LENGTH_MAX:
        raise invalid(f"{field.name} is longer than {_WELL_KNOWN_LENGTH_MAX} characters")
    elif field.type == FieldDescriptor.TYPE_BYTES and isinstance(value, str) and not _BASE64.fullmatch(value):
        raise invalid(f"{field.name} is not base64")
