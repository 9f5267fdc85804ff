"""Answers as JSON, by one rule for each type of Python, so that no command has a form of its own.

| a field of an answer | in JSON |
|---|---|
| bytes | `key` (`null` if not UTF-8) and `key_b64`; with `--hex` only `key_hex` |
| a time, a day | as ISO 8601 has it |
| an identity, a digest, a hash | hexadecimal: many JSON readers know only 53 bits of a number |
| a message | its fields beside those of the answer |
| another answer within | an object |
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import fields, is_dataclass
from datetime import date
from typing import Any

from kvctl.arguments.encoding import to_json

_PLAIN = frozenset({str, int, bool, float, type(None)})
_UINT64 = frozenset({"cluster_id", "state_digest", "history_id", "deployment_id", "parent_id"})
_HASHES = frozenset({"sha256", "previous_sha256", "user_id_sha256"})
_ONE_OF = frozenset({"user_id", "peer_id", "group_id"})
"""A message or conversation is for a user or for a group; the other one is `null`."""


def to_object(answer: Any, *, hexadecimal: bool, without: Collection[str] = ()) -> Any:
    """Converts a value for `json.dumps`. Fields named in `without` are omitted at any depth."""
    if isinstance(answer, list | tuple):
        return [to_object(each, hexadecimal=hexadecimal, without=without) for each in answer]
    if isinstance(answer, date):
        return answer.isoformat()
    if is_dataclass(answer):
        answer = fields_of(answer)
    if not isinstance(answer, dict):
        return answer
    members: dict[str, Any] = {}
    for name, value in answer.items():
        if name not in without:
            _add(members, name, value, hexadecimal, without)
    return members


def fields_of(answer: Any) -> dict[str, Any]:
    """Returns the fields of a dataclass by their names, as they are."""
    return {field.name: getattr(answer, field.name) for field in fields(answer)}


def _add(members: dict[str, Any], name: str, value: Any, hexadecimal: bool, without: Collection[str]) -> None:
    if type(value) in _PLAIN:
        if name in _UINT64:
            value = f"{value:016x}"
        members[name] = None if value == "" and name in _ONE_OF else value
    elif isinstance(value, bytes):
        if name in _HASHES:
            members[name] = value.hex()
        else:
            members.update(to_json(name, value, hexadecimal=hexadecimal))
    elif name == "message":
        members.update(to_object(value, hexadecimal=hexadecimal, without=without))
    else:
        members[name] = to_object(value, hexadecimal=hexadecimal, without=without)
