"""Loads the descriptors of the generated modules.

protobuf derives JSON names with the C library's `toupper`, so in a Turkish locale `message_id` does not
become `messageId`. The descriptors cannot contain the names instead: a program may also load its own stubs of
the same files, and protobuf refuses those unless they are equal.
"""

from __future__ import annotations

import locale
import re
import threading

from google.protobuf import descriptor_pool

_LOCK = threading.Lock()
"""The locale belongs to the whole process."""


def add_file(serialized: bytes) -> object:
    """Adds a file to the default pool, and returns its descriptor."""
    pool = descriptor_pool.Default()
    with _LOCK:
        if re.match(b"i", b"I", re.IGNORECASE | re.LOCALE):
            return pool.AddSerializedFile(serialized)
        selected = locale.setlocale(locale.LC_CTYPE)
        locale.setlocale(locale.LC_CTYPE, "C")
        try:
            return pool.AddSerializedFile(serialized)
        finally:
            locale.setlocale(locale.LC_CTYPE, selected)
