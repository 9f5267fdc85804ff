"""The rows of the key-value space. A disk format: every node must write the same bytes.

    <create revision> <modification revision> <version> <lease> [<deadline>] <value>

The highest bit of the version says that the row has a deadline, in replicated time.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from kvraft.api import binary

HEADER = struct.Struct(">QQQQ")
_EXPIRING_HEADER = struct.Struct(">QQQQQ")
_EXPIRES = 1 << 63
_CREATED_AT, _MODIFIED_AT, _VERSION_AT, _LEASE_AT, _DEADLINE_AT = 0, 8, 16, 24, 32


class KvRecord(NamedTuple):
    """A value with its revisions, version and lease or deadline."""

    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease_id: int = 0
    """The lease it is attached to; 0: none."""
    expire_ms: int = 0
    """Its deadline; 0: none."""

    @classmethod
    def decode(cls, row: bytes) -> KvRecord:
        """Decodes a row. `tuple.__new__` skips the slower Python-level constructor."""
        if not has_deadline(row):
            return tuple.__new__(cls, (row[HEADER.size :], *HEADER.unpack_from(row), 0))
        created, modified, version, lease_id, expire_ms = _EXPIRING_HEADER.unpack_from(row)
        value = row[_EXPIRING_HEADER.size :]
        return tuple.__new__(cls, (value, created, modified, version - _EXPIRES, lease_id, expire_ms))


def encode_header(created: int, modified: int, writes: int, lease_id: int, expire_ms: int) -> bytes:
    """Returns the part of a row before its value."""
    if expire_ms:
        return _EXPIRING_HEADER.pack(created, modified, writes | _EXPIRES, lease_id, expire_ms)
    return HEADER.pack(created, modified, writes, lease_id)


def encode_next(
    previous: bytes | None, value: bytes, revision: int, lease_id: int, expire_ms: int
) -> tuple[bytes, int]:
    """Returns the row that replaces `previous` (None: there was none) at `revision`, and the lease that the
    key was attached to before (0: none)."""
    created, writes, lease_before = revision, 0, 0
    if previous is not None:
        created, writes, lease_before = create_revision(previous), version(previous), attached_lease(previous)
    return encode_header(created, revision, writes + 1, lease_id, expire_ms) + value, lease_before


def with_deadline(row: bytes, expire_ms: int) -> bytes:
    """Returns a row that differs only in its deadline."""
    created, modified, writes, lease_id = HEADER.unpack_from(row)
    header = _EXPIRING_HEADER.pack(created, modified, writes | _EXPIRES, lease_id, expire_ms)
    return header + row[value_at(row) :]


def has_deadline(row: bytes) -> bool:
    return row[_VERSION_AT] >= 0x80


def deadline(row: bytes) -> int:
    """Returns when the row expires; 0: never."""
    return binary.number_at(row, _DEADLINE_AT) if has_deadline(row) else 0


def has_expired(row: bytes, clock_ms: int) -> bool:
    """Returns whether the row's deadline has been reached. Its key then counts as missing."""
    return has_deadline(row) and deadline(row) <= clock_ms


def value_at(row: bytes) -> int:
    """Returns the offset of the row's value."""
    return _DEADLINE_AT + 8 if has_deadline(row) else _DEADLINE_AT


def create_revision(row: bytes) -> int:
    """Returns the revision that created the row."""
    return binary.number_at(row, _CREATED_AT)


def version(row: bytes) -> int:
    """Returns how often the row has been written."""
    return binary.number_at(row, _VERSION_AT) & ~_EXPIRES


def mod_revision(row: bytes | None) -> int:
    """Returns the revision that last wrote the row; 0 if there is none."""
    return 0 if row is None else binary.number_at(row, _MODIFIED_AT)


def attached_lease(row: bytes) -> int:
    """Returns the lease the row is attached to; 0: none."""
    return binary.number_at(row, _LEASE_AT)
