"""Checks that need not be written: what the contract says of the fields is enough.

That is so if each field of a request is an id, which its name tells, a text or data with `max_bytes`, an enum
or a number.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from kvraft.rpc.rules import invalid
from kvraft.rpc.users.checks import check_bytes, check_device_id, check_group_id, check_user_id
from kvraft.v1 import operation_pb2

Rule = Callable[[str, Any], None]
"""Of the value of a field, after its name. Raises RequestError."""


class MissingRuleError(Exception):
    """A field may hold anything: it wants `max_bytes`, or its request a check of its own."""


def check_of(request: type[Message]) -> Callable[[Any], None]:
    """Returns what checks requests of a type by the rules of their fields. Raises MissingRuleError."""
    descriptor: Any = request.DESCRIPTOR
    rules = [
        (field.name, rule)
        for field in descriptor.fields
        if field.name != "request_id" and (rule := _rule_of(field)) is not None
    ]

    def check(request: Any) -> None:
        for name, rule in rules:
            rule(name, getattr(request, name))

    return check


def _rule_of(field: FieldDescriptor) -> Rule | None:
    """Returns the rule of a field; None: whatever it can hold is allowed."""
    if field.name in _IDS:
        return _IDS[field.name]
    bytes_max = _bytes_max(field.GetOptions())
    if bytes_max:
        return partial(_check_text, bytes_max)
    if field.enum_type is not None:
        return partial(_check_enum, frozenset(field.enum_type.values_by_number))
    if field.is_repeated or field.type in _UNBOUNDED:
        raise MissingRuleError(f"{field.full_name} has no validation rule")
    return None


def _bytes_max(options: Any) -> int:
    bytes_max: int = options.Extensions[operation_pb2.max_bytes]
    return bytes_max


def _check_text(bytes_max: int, field: str, value: str | bytes) -> None:
    check_bytes(field, value, bytes_max)


def _check_enum(known: frozenset[int], field: str, value: int) -> None:
    if value not in known:
        raise invalid(field, f"has unknown value {value}")


def _check_actor(field: str, user_id: str) -> None:
    """Checks who asks; empty: the application."""
    if user_id:
        check_user_id(field, user_id)


_IDS: dict[str, Rule] = {
    "user_id": check_user_id,
    "contact_id": check_user_id,
    "blocked_id": check_user_id,
    "actor_id": _check_actor,
    "device_id": check_device_id,
    "group_id": check_group_id,
}
_UNBOUNDED = (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES, FieldDescriptor.TYPE_MESSAGE)
