"""The records of LMDB's `meta` database: JSON with a checksum, because LMDB does not detect bit flips."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from xxhash import xxh3_64_digest

from kvraft.api.digest import CHECKSUM_BYTES
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, Term
from kvraft.storage.errors import DamagedStateError, DataDirectoryError
from kvraft.storage.interfaces import Applied, Cleaned

FORMAT_VERSION = 1


def encode_record(fields: dict[str, Any]) -> bytes:
    """Returns a record with its checksum."""
    record = json.dumps(fields).encode()
    return record + xxh3_64_digest(record)


def decode_record(file: Path, stored: bytes, name: str) -> dict[str, Any]:
    """Verifies and decodes a record. `file` and `name` are for the message of a CorruptionError."""
    record, checksum = stored[:-CHECKSUM_BYTES], stored[-CHECKSUM_BYTES:]
    if xxh3_64_digest(record) != checksum:
        raise DamagedStateError(file, f"the record of the {name} is damaged or missing")
    fields: dict[str, Any] = json.loads(record)
    return fields


def encode_applied(applied: Applied, cleaned: Cleaned | None) -> bytes:
    """Returns the record of the applied index and the erasure watermark."""
    return encode_record(
        {
            "format": FORMAT_VERSION,
            "index": applied.index,
            "term": applied.term,
            "configuration": applied.configuration.encode().decode(),
            "digest": applied.digest,
            "cleaned": None if cleaned is None else [cleaned.revision, cleaned.time_ms],
            "rewrite_ms": 0 if cleaned is None else cleaned.duration_ms,
        }
    )


def decode_applied(file: Path, stored: bytes) -> tuple[Applied, Cleaned | None]:
    """The inverse of `encode_applied`. Raises CorruptionError, and DataDirectoryError for a newer format."""
    fields = decode_record(file, stored, "applied index")
    if fields["format"] != FORMAT_VERSION:
        raise DataDirectoryError(
            f"{file} has format {fields['format']}, but this version supports format {FORMAT_VERSION}: "
            "start the version of kvraft that wrote it, or a newer one"
        )
    applied = Applied(
        index=Index(fields["index"]),
        term=Term(fields["term"]),
        configuration=Configuration.decode(fields["configuration"].encode()),
        digest=fields["digest"],
    )
    cleaned = fields.get("cleaned")
    if cleaned is None:
        return applied, None
    return applied, Cleaned(revision=cleaned[0], time_ms=cleaned[1], duration_ms=fields.get("rewrite_ms", 0))
