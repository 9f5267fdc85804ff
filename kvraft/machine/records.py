"""The rows of the key-value space. A disk format: every node must write the same bytes.

    <create revision> <modification revision> <version> <lease> [<deadline>] <value>

The highest bit of the version says that the row has a deadline, in replicated time.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

HEADER = struct.Struct(">QQQQ")
_EXPIRING_HEADER = struct.Struct(">QQQQQ")
_EXPIRES = 1 << 63
_VERSION_AT = 16
_LEASE, _DEADLINE = slice(24, 32), slice(32, 40)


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


def encode_next(
    previous: bytes | None, value: bytes, revision: int, lease_id: int, expire_ms: int
) -> tuple[bytes, int]:
    """Returns the row that replaces `previous` (None: there was none) at `revision`, and the lease that the
    key was attached to before (0: none)."""
    create_revision, version, lease_before = revision, 0, 0
    if previous is not None:
        create_revision, _, version, lease_before = HEADER.unpack_from(previous)
        if has_deadline(previous):
            version -= _EXPIRES
    if expire_ms:
        header = _EXPIRING_HEADER.pack(create_revision, revision, _EXPIRES + version + 1, lease_id, expire_ms)
    else:
        header = HEADER.pack(create_revision, revision, version + 1, lease_id)
    return header + value, lease_before


def with_deadline(row: bytes, expire_ms: int) -> bytes:
    """Returns a row that differs only in its deadline."""
    create_revision, modified, version, lease_id = HEADER.unpack_from(row)
    header = _EXPIRING_HEADER.pack(create_revision, modified, version | _EXPIRES, lease_id, expire_ms)
    return header + row[value_at(row) :]


def has_deadline(row: bytes) -> bool:
    return row[_VERSION_AT] >= 0x80


def deadline(row: bytes) -> int:
    """Returns when the row expires; 0: never."""
    return int.from_bytes(row[_DEADLINE], "big") if has_deadline(row) else 0


def has_expired(row: bytes, clock_ms: int) -> bool:
    """Returns whether the row's deadline has been reached. Its key then counts as missing."""
    return has_deadline(row) and deadline(row) <= clock_ms


def value_at(row: bytes) -> int:
    """Returns the offset of the row's value."""
    return _EXPIRING_HEADER.size if has_deadline(row) else HEADER.size


def mod_revision(row: bytes | None) -> int:
    """Returns the revision that last wrote the row; 0 if there is none."""
    return 0 if row is None else int(HEADER.unpack_from(row)[1])


def attached_lease(row: bytes) -> int:
    """Returns the lease the row is attached to; 0: none."""
    return int.from_bytes(row[_LEASE], "big")
