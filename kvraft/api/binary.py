"""Builds and reads keys and fixed-layout rows.

`binary.pyx` is the native form of this module, and `tests/unit/native` compares the two.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from typing import TypeVar

from kvraft.api.limits import USER_ID_BYTES_MAX
from kvraft.api.struct_layout import StructLayout

KeyT = TypeVar("KeyT")
ValueT = TypeVar("ValueT")
Layout = StructLayout


def joined(first: bytes, second: bytes, third: bytes = b"", fourth: bytes = b"") -> bytes:
    """Returns the concatenation of the parts."""
    return first + second + third + fourth


def named(prefix: bytes, tag: bytes, name: str, suffix: bytes = b"") -> bytes:
    """Returns a key that has a name in UTF-8 after its tag."""
    return prefix + tag + name.encode() + suffix


def numbered(prefix: bytes, tag: bytes, number: int, width: int = 8, suffix: bytes = b"") -> bytes:
    """Returns a key that has a big-endian number of 1 to 8 bytes after its tag. Raises OverflowError."""
    return prefix + tag + number.to_bytes(width) + suffix


def number_at(data: bytes, at: int, width: int = 8) -> int:
    """Returns the big-endian number of 1 to 8 bytes at a position. Raises struct.error."""
    if not 0 <= at <= len(data) - width:
        raise struct.error(f"no number of {width} bytes at position {at} of {len(data)}")
    return int.from_bytes(data[at : at + width])


def position(keys: list[bytes], key: bytes) -> int:
    """Returns how many of the sorted keys are less than a key."""
    return bisect_left(keys, key)


def cached(cache: dict[KeyT, ValueT], key: KeyT, value: ValueT, size: int = 8_192) -> ValueT:
    """Adds a value to a cache, which is emptied when it has `size` of them. Returns the value.
    A string that is too long for an ID is not added: it may come from an unvalidated request.

    `cache.get(key) or cached(cache, key, f(key))` costs compiled code a third of `functools.lru_cache`."""
    if isinstance(key, str) and len(key) > USER_ID_BYTES_MAX:
        return value
    if len(cache) >= size:
        cache.clear()
    cache[key] = value
    return value
