"""Hashes of rows: for the checksum beside each stored value and the digest of the whole state.

`digest.pyx` is the native form of this module.
"""

from __future__ import annotations

from xxhash import xxh3_64_digest, xxh3_64_intdigest

MASK = (1 << 64) - 1
CHECKSUM_BYTES = 8


def row_hash(key: bytes, value: bytes) -> int:
    """Returns the XXH3-64 hash of the value, seeded with the hash of the key. This also detects a value
    stored under the wrong key, and bytes moved between key and value."""
    return xxh3_64_intdigest(value, xxh3_64_intdigest(key))


def after_change(digest: int, key: bytes, value: bytes | None, previous: bytes | None) -> int:
    """Returns the digest, which is the sum of all row hashes modulo 2**64, once `value` has replaced
    `previous`. None stands for no row."""
    seed = xxh3_64_intdigest(key)
    if value is not None:
        digest += xxh3_64_intdigest(value, seed)
    if previous is not None:
        digest -= xxh3_64_intdigest(previous, seed)
    return digest & MASK


def row_checksum(key: bytes, value: bytes) -> bytes:
    """Returns `row_hash` as 8 bytes, big-endian."""
    return xxh3_64_digest(value, xxh3_64_intdigest(key))
