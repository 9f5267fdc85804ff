"""Limits that the client checks in the call itself. The node would reject a violation only later, in a shared
stream, after the call has returned.

The numbers are those of `kvraft.api.limits`. Each check raises ValueError, with the limit.
"""

from __future__ import annotations

EPOCH_MAX = (1 << 64) - 1


def check_id(name: str, value: str, bytes_max: int) -> None:
    """Raises ValueError unless the id of a user or device has 1 to `bytes_max` bytes, and no control
    characters."""
    size_bytes = len(_encoded(name, value))
    if not 1 <= size_bytes <= bytes_max:
        raise ValueError(f"{name} has {size_bytes:,} bytes: expected 1 to {bytes_max}")
    if any(ord(letter) < 0x20 or ord(letter) == 0x7F for letter in value):
        raise ValueError(f"{name} has a control character")


def check_text(name: str, value: str, bytes_max: int) -> None:
    """Raises ValueError if a text, which may be empty, is too long."""
    size_bytes = len(_encoded(name, value))
    if size_bytes > bytes_max:
        raise ValueError(f"{name} has {size_bytes:,} bytes: expected at most {bytes_max:,}")


def _encoded(name: str, value: str) -> bytes:
    if not isinstance(value, str):
        raise TypeError(f"{name} is of type {type(value).__name__}: expected a str")
    try:
        return value.encode()
    except UnicodeEncodeError as error:
        raise ValueError(f"{name} is not valid Unicode: lone surrogate at position {error.start}") from None
