"""From HTTP to the messages of the contract, and back.

Bodies are protobuf's canonical JSON: 64-bit numbers are strings, bytes are base64. In paths and in the query
bytes stand as they are, percent-encoded, so that keys can be read.
"""

from __future__ import annotations

import base64
from collections.abc import Iterator, Mapping
from typing import Any
from urllib.parse import parse_qsl

from google.protobuf import message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from kvraft.gateway.reading import fields_of, fill, has_fields, read, reserved_names
from kvraft.gateway.routes import Route
from kvraft.gateway.writing import text_of
from kvraft.proxy.parsing import invalid
from kvraft.proxy.problems import Problem

OCTETS = "application/octet-stream"
JSON = "application/json"
PLACEHOLDER = b"-"
"""Stands in a path for the id or key "." or "..", which is then given in the query. URL parsers remove such
segments from a path even if they are percent-encoded."""


def has_opaque_body(route: Route) -> bool:
    """Returns whether the body is a value that is stored byte for byte."""
    field = route.method.input_type.fields_by_name.get(route.body)
    return field is not None and field.type == FieldDescriptor.TYPE_BYTES


def request_of(route: Route, path: Mapping[str, bytes], query: bytes, body: bytes) -> Message:
    """Builds the request. Fields in the URL override those in the body. Raises InvalidArgument."""
    message: Any = message_factory.GetMessageClass(route.method.input_type)()
    if route.body == "*":
        read(body or b"{}", message)
    elif has_opaque_body(route):
        setattr(message, route.body, body)
    elif route.body:
        read(body or b"{}", getattr(message, route.body)).SetInParent()
    elif body:
        raise invalid(f"{route.verb} {route.template} does not accept a request body")
    found: dict[str, Any] = {}
    in_query: dict[tuple[str, ...], bytes] = {}
    for name, value in _pairs(query):
        in_query[_put(found, message.DESCRIPTOR, name, value, overrides=False)] = value
    for name, value in path.items():
        meant = in_query.get(tuple(name.split(".")), value) if value == PLACEHOLDER else value
        if meant not in (value, b".", b".."):
            raise invalid(f'the placeholder "-" stands only for "." and ".."; put this {name} in the path')
        _put(found, message.DESCRIPTOR, name, meant, overrides=True)
    filled: Message = fill(message, found)
    return filled


def _pairs(query: bytes) -> Iterator[tuple[str, bytes]]:
    """Yields the names of a query, and the bytes that stand there."""
    # Latin-1 has a character for each byte, and the same one.
    for name, value in parse_qsl(query.decode("latin-1"), keep_blank_values=True, encoding="latin-1"):
        yield name, value.encode("latin-1")


def _put(
    found: dict[str, Any], message: Descriptor, name: str, value: bytes, *, overrides: bool
) -> tuple[str, ...]:
    """Puts a value of an address where JSON would have it, and returns its field path. Raises
    InvalidArgument, also if a single field already has another value, unless this one `overrides` it."""
    names = []
    *above, last = name.split(".")
    for part in above:
        field = _field(message, part, name)
        if field.message_type is None or field.is_repeated or not has_fields(field.message_type):
            raise invalid(f"{name}: {part} has no fields")
        found, message = found.setdefault(field.name, {}), field.message_type
        names.append(field.name)
    if last in reserved_names(message):
        return (*names, last)
    field = _field(message, last, name)
    if field.message_type is not None and has_fields(field.message_type):
        raise invalid(f"{name} is a message; set one of its fields, as in {name}.FIELD")
    item = _as_json(field, name, value)
    if field.is_repeated:
        found.setdefault(field.name, []).append(item)
    elif overrides or found.get(field.name, item) == item:
        found[field.name] = item
    else:
        raise invalid(f"{name} is given twice, with different values")
    return (*names, field.name)


def _field(message: Descriptor, part: str, name: str) -> FieldDescriptor:
    field = fields_of(message).get(part)
    if field is None:
        raise invalid(f"{message.name} has no field {name!r}")
    return field


def _as_json(field: FieldDescriptor, name: str, value: bytes) -> object:
    if field.type == FieldDescriptor.TYPE_BYTES:
        return base64.b64encode(value).decode()
    try:
        text = value.decode()
    except UnicodeDecodeError:
        raise invalid(f"{name} is not UTF-8") from None
    if field.type == FieldDescriptor.TYPE_BOOL and text in ("true", "false"):
        return text == "true"
    return text


def body_of(route: Route, response: Message) -> tuple[bytes, str]:
    """Returns the body of an answer, and its media type. Raises Problem if there is no such key."""
    if not route.response_body:
        return json_of(response), JSON
    value: Any = response
    for name in route.response_body.split("."):
        if isinstance(getattr(value, name), Message) and not value.HasField(name):
            raise Problem(404, "KEY_NOT_FOUND", "key not found")
        value = getattr(value, name)
    return value, OCTETS


def json_of(message: Message) -> bytes:
    """Returns a message as JSON, with all its fields."""
    return text_of(message).encode()
