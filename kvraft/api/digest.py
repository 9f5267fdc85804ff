"""Hashes of rows: for the checksum beside each stored value and the digest of the whole state."""

from __future__ import annotations

from xxhash import xxh3_64_digest, xxh3_64_intdigest

MASK = (1 << 64) - 1
CHECKSUM_BYTES = 8


def row_hash(key: bytes, value: bytes) -> int:
    """Returns the XXH3-64 hash of the value, seeded with the hash of the key. This also detects a value
    stored under the wrong key, and bytes moved between key and value."""
    return xxh3_64_intdigest(value, xxh3_64_intdigest(key))


def row_change(key: bytes, value: bytes, previous: bytes | None) -> int:
    """Returns the change in the digest (the sum of all row hashes) when `value` replaces `previous`, which
    is None for a new row."""
    seed = xxh3_64_intdigest(key)
    added = xxh3_64_intdigest(value, seed)
    return added if previous is None else added - xxh3_64_intdigest(previous, seed)


def row_checksum(key: bytes, value: bytes) -> bytes:
    """The same hash as 8 bytes, big-endian."""
    return xxh3_64_digest(value, xxh3_64_intdigest(key))
