"""Rules that many requests share. Each raises RequestError, which names the field."""

from __future__ import annotations

import unicodedata
from collections.abc import Callable
from contextvars import ContextVar

from kvraft.api.limits import (
    DEVICE_ID_BYTES_MAX,
    GROUP_ID_BYTES_MAX,
    MEDIA_ID_BYTES_MAX,
    MESSAGE_ID_BYTES_MAX,
    USER_ID_BYTES_MAX,
)
from kvraft.api.media_uris import MEDIA_ID
from kvraft.rpc.core.rules import invalid

IS_STORED = ContextVar[Callable[[str, str], bool]]("is_stored", default=lambda _field, _value: False)
"""Returns whether an ID is already stored, given its field and value. Used by `check_new_id`."""
_CONTROLS = frozenset(map(chr, (*range(0x20), 0x7F)))


def check_user_id(field: str, user_id: str) -> None:
    """Raises RequestError unless this is a valid user ID."""
    check_id(field, user_id, USER_ID_BYTES_MAX)


def check_device_id(field: str, device_id: str) -> None:
    """Raises RequestError unless this is a valid device ID."""
    check_id(field, device_id, DEVICE_ID_BYTES_MAX)


def check_group_id(field: str, group_id: str) -> None:
    """Raises RequestError unless this is a valid group ID."""
    check_id(field, group_id, GROUP_ID_BYTES_MAX)


def check_message_id(field: str, message_id: str) -> None:
    """Raises RequestError unless this is a valid message ID."""
    check_id(field, message_id, MESSAGE_ID_BYTES_MAX)


def check_media_id(field: str, media_id: str) -> None:
    """Raises RequestError unless this is a valid media ID."""
    if not MEDIA_ID.fullmatch(media_id):
        raise invalid(field, f"must be 1 to {MEDIA_ID_BYTES_MAX} ASCII letters, digits, `-` or `_`")


def check_id(field: str, value: str, bytes_max: int) -> None:
    """Raises RequestError unless this is a valid ID. IDs are part of storage keys, where a control character
    would act as a separator."""
    size_bytes = len(value.encode())
    if not 1 <= size_bytes <= bytes_max:
        raise invalid(field, f"has {size_bytes:,} bytes; 1 to {bytes_max} are allowed")
    # `isprintable` is the fast path, but it also rejects characters that IDs may contain.
    if not value.isprintable() and not _CONTROLS.isdisjoint(value):
        raise invalid(field, "has a control character")


def check_new_id(field: str, value: str) -> None:
    """Raises RequestError unless a request may create this ID. Invisible and formatting characters would
    allow look-alike IDs and terminal injection. Joiners are allowed, because many scripts and emoji need
    them. An ID that is already stored stays usable."""
    if value.isprintable() or IS_STORED.get()(field, value):
        return
    for character in value:
        if unicodedata.category(character) in _INVISIBLE_CATEGORIES and character not in _JOINERS:
            raise invalid(field, f"contains the invisible character U+{ord(character):04X}")


_INVISIBLE_CATEGORIES = ("Cc", "Cf", "Zl", "Zp")
"""Control characters (C0, C1), format characters (directions, zero-width), line and paragraph separators."""
_JOINERS = "\u200c\u200d"


def check_bytes(field: str, value: str | bytes, bytes_max: int) -> None:
    """Raises RequestError if text or data, which may be empty, is too long."""
    size_bytes = len(value.encode() if isinstance(value, str) else value)
    if size_bytes > bytes_max:
        raise invalid(field, f"has {size_bytes:,} bytes; at most {bytes_max:,} are allowed")
