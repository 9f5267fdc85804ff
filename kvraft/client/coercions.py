"""Arguments that differ from their annotation but are accepted, because the first release accepted them.

That release passed arguments straight to protobuf, which reads None as an unset field, UTF-8 bytes as text
and integers as booleans. `arguments` tries these conversions only after its own check has failed.
"""

from __future__ import annotations

import numbers
import types
from collections.abc import Iterable, Sequence
from enum import EnumType
from typing import Any, SupportsFloat, get_args, get_origin

_ZERO: dict[Any, object] = {bytes: b"", str: "", int: 0, bool: False, Sequence: ()}
MAY_BE_UNSET = frozenset(
    {
        "Kv.put(): value",
        "Put(): value",
        "Election.campaign(): value",
        "Kv.compare_and_set(): expected_revision",
        "Sessions.close(): epoch",
        "Sessions.gateway(): address",
    }
)
"""Required parameters whose zero value is valid. None for a key, a prefix or an ID remains an error."""


def coerce(value: object, annotation: Any, where: str, *, is_optional: bool) -> object:
    """Returns the value converted to the annotated type, or unchanged if no conversion applies."""
    kind = get_origin(annotation) or annotation
    if kind in _ZERO and (
        (is_optional and value in (None, 0, "", b"", [])) or (value is None and where in MAY_BE_UNSET)
    ):
        return _ZERO[kind]
    return _converted(value, annotation)


def _converted(value: Any, annotation: Any) -> object:
    origin, parts = get_origin(annotation), get_args(annotation)
    if origin is types.UnionType:
        # Besides None and sentinels such as KEEP.
        kinds = [part for part in parts if part is not types.NoneType and not isinstance(part, EnumType)]
        return _converted(value, kinds[0]) if len(kinds) == 1 else value
    if origin is Sequence and isinstance(value, Iterable) and not isinstance(value, str | bytes | bytearray):
        return [_converted(each, parts[0]) for each in value]
    if origin is tuple and isinstance(value, tuple | list) and len(value) == len(parts):
        pairs = zip(value, parts, strict=True)
        return ["" if each is None and part is str else _converted(each, part) for each, part in pairs]
    if annotation is str and isinstance(value, bytes):
        return value.decode(errors="surrogateescape")  # invalid UTF-8 then fails the check for text
    if annotation is bool and isinstance(value, numbers.Integral):
        return bool(value)
    if annotation is float and isinstance(value, SupportsFloat):
        return float(value)
    return value
