"""Record framing: checksums, the hash chain and the detection of torn writes.

A record is a 64-byte header and a body. Its offset and size are multiples of 64, so a header never straddles
a 512-byte sector. Integers are little-endian.

    header   0   4  magic, "KVRL"
             4   1  version of the format, 2
             5   1  kind of the contents (`Kind`)
             6   2  zero
             8   4  length of the contents in bytes
            12   4  number of all-zero sectors in the body when it was written
            16   8  sequence number: 1 for the first record of a log, then increasing by one
            24   8  XXH3-64 of the body
            32  16  chain: BLAKE2b-128 of the previous record's chain, header bytes 0..31, and
                    XXH3-128 of the body
            48   7  zero
            55   8  XXH3-64 of header bytes 0..54, with the log's seed (0 in a segment's first record)
            63   1  0xA5
    body         contents, zeros up to the last byte, 0x5A

The checksums detect corruption within a record. The chain detects a lost, repeated, reordered or misdirected
write, whose checksums are valid. It has no key, so it does not protect against an attacker who can rewrite
the file, and a fast hash of the body suffices.

The seed is secret, so that a client cannot store a value that parses as a record. If a power loss tore the
header before such a value, recovery would find an intact record after a damaged one, and report corruption.

Segments are zero-filled in advance, so a torn write leaves zeros. The two nonzero end markers and the count
of zero sectors distinguish that from a flipped bit (`recovery`).
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from enum import IntEnum
from hashlib import blake2b

from xxhash import xxh3_64_digest, xxh3_64_intdigest, xxh3_128_digest

FORMAT_VERSION = 2
ALIGNMENT_BYTES = 64
SECTOR_BYTES = 512
HEADER_BYTES = 64
CHAIN_BYTES = 16
FIRST_CHAIN = bytes(CHAIN_BYTES)
"""The chain before the first record of a log."""
MAGIC = b"KVRL"

_FIELDS = struct.Struct("<4sBBHIIQQ16s7x")
_CHAINED_BYTES = 32
_CHECKED_BYTES = _FIELDS.size
_HEADER_END = 0xA5
_TRAILER = b"\x5a"
_ZERO_SECTOR = bytes(SECTOR_BYTES)


class Kind(IntEnum):
    """The type of a record's payload. The values are a disk format."""

    SEGMENT_START = 1
    """A `SegmentStart`, which is always and only the first record of a segment."""
    WRITE = 2
    """A `LogWrite`."""


@dataclass(frozen=True, slots=True)
class Header:
    """A header whose checksum matches. Its body may still be damaged."""

    version: int
    kind: int
    length_bytes: int
    """The size of the payload."""
    zero_sectors: int
    sequence: int
    body_checksum: int
    chain: bytes

    @property
    def size_bytes(self) -> int:
        """The size of the whole record, including padding."""
        return record_bytes(self.length_bytes)


def record_bytes(length_bytes: int) -> int:
    """Returns the aligned size of a record with a payload of this length."""
    return -(-(HEADER_BYTES + length_bytes + len(_TRAILER)) // ALIGNMENT_BYTES) * ALIGNMENT_BYTES


def encode_record(
    kind: Kind, contents: bytes, *, sequence: int, previous_chain: bytes, offset: int, seed: int = 0
) -> tuple[bytes, bytes]:
    """Returns a record and its chain hash. `offset` is its position in the file, which determines the sector
    boundaries. A segment's first record uses seed 0, because it contains the log's seed."""
    padding = record_bytes(len(contents)) - HEADER_BYTES - len(contents) - len(_TRAILER)
    body = b"".join((contents, bytes(padding), _TRAILER))
    fields = (MAGIC, FORMAT_VERSION, kind, 0, len(contents))
    zero_sectors = count_zero_sectors(body, offset + HEADER_BYTES)
    body_checksum = xxh3_64_intdigest(body)
    unchained = _FIELDS.pack(*fields, zero_sectors, sequence, body_checksum, b"")
    chain = _chain(previous_chain, unchained, body)
    checked = _FIELDS.pack(*fields, zero_sectors, sequence, body_checksum, chain)
    return b"".join((checked, xxh3_64_digest(checked, seed), bytes((_HEADER_END,)), body)), chain


def parse_header(data: memoryview, offset: int, seed: int = 0) -> Header | None:
    """Returns the header at `offset`, or None unless its checksum matches under this seed."""
    raw = data[offset : offset + HEADER_BYTES]
    if len(raw) < HEADER_BYTES or raw[:4] != MAGIC or raw[-1] != _HEADER_END:
        return None
    checked = raw[:_CHECKED_BYTES]
    if xxh3_64_digest(checked, seed) != raw[_CHECKED_BYTES:-1]:
        return None
    _, version, kind, _, length, zero_sectors, sequence, body_checksum, chain = _FIELDS.unpack(checked)
    return Header(version, kind, length, zero_sectors, sequence, body_checksum, chain)


def intact_body(header: Header, data: memoryview, offset: int) -> memoryview | None:
    """Returns the body of the record at `offset`, or None if it is truncated or its checksum does not
    match."""
    end = offset + header.size_bytes
    body = data[offset + HEADER_BYTES : end]
    if end > len(data) or xxh3_64_intdigest(body) != header.body_checksum:
        return None
    return body


def is_chained(header: Header, data: memoryview, offset: int, previous_chain: bytes) -> bool:
    """Returns whether the intact record at `offset` is the one written after the record with this chain."""
    body = data[offset + HEADER_BYTES : offset + header.size_bytes]
    return _chain(previous_chain, data[offset : offset + HEADER_BYTES], body) == header.chain


def is_header_unfinished(data: memoryview, offset: int) -> bool:
    """Returns whether a damaged header lacks its end marker, as after a torn write."""
    return data[offset + HEADER_BYTES - 1] == 0


def is_body_unfinished(header: Header, data: memoryview, offset: int) -> bool:
    """Returns whether a damaged body lacks its end marker or a sector, as after a torn write. The marker
    alone is not enough, because a disk may persist sectors in any order."""
    end = offset + header.size_bytes
    return (
        data[end - 1] == 0
        or count_zero_sectors(data[offset + HEADER_BYTES : end], offset + HEADER_BYTES) > header.zero_sectors
    )


def count_zero_sectors(body: bytes | memoryview, offset: int) -> int:
    """Counts the all-zero sectors entirely within `body`, which starts at `offset` of its file. A higher
    count at recovery than in the header reveals an unwritten sector."""
    first = -offset % SECTOR_BYTES
    count = 0
    for start in range(first, len(body) - SECTOR_BYTES + 1, SECTOR_BYTES):
        count += body[start : start + SECTOR_BYTES] == _ZERO_SECTOR
    return count


def _chain(previous_chain: bytes, header: bytes | memoryview, body: bytes | memoryview) -> bytes:
    """Returns the hash that links a record to all earlier ones."""
    chained = b"".join((previous_chain, header[:_CHAINED_BYTES], xxh3_128_digest(body)))
    return blake2b(chained, digest_size=CHAIN_BYTES).digest()
