"""Validation of updates: field masks, etags, durations and timestamps. Each check raises RequestError."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from google.protobuf.duration_pb2 import Duration
from google.protobuf.field_mask_pb2 import FieldMask
from google.protobuf.timestamp_pb2 import Timestamp

from kvraft.rpc.core.rules import invalid
from kvraft.rpc.validation.checks import check_bytes

ETAG_BYTES_MAX = 20
"""The digits of a 64-bit decimal number."""
_YEAR_1_S, _YEAR_10000_S = -62_135_596_800, 253_402_300_800
"""The range of google.protobuf.Timestamp."""


def check_etag(field: str, etag: str) -> None:
    """Checks an etag, which may be empty."""
    check_bytes(field, etag, ETAG_BYTES_MAX)


def check_mask(field: str, mask: FieldMask, fields: Sequence[str]) -> None:
    """Raises RequestError if a mask names a path other than `fields`. It may be empty."""
    for path in mask.paths:
        if path not in fields:
            raise invalid(field, f"contains {path[:100]!r}; the updatable fields are {', '.join(fields)}")


def check_different(field: str, ids: Sequence[str | int]) -> None:
    """Raises RequestError if a list contains a duplicate, and names it."""
    if len(set(ids)) < len(ids):
        [(duplicate, _)] = Counter(ids).most_common(1)
        raise invalid(field, f"contains a duplicate: {duplicate!r:.200}")


def check_duration(field: str, duration: Duration, least_s: int, most_s: int) -> None:
    """Checks that a duration is valid and within these bounds."""
    is_within = (least_s, 0) <= (duration.seconds, duration.nanos) <= (most_s, 0)
    if not is_within or not 0 <= duration.nanos < 1_000_000_000:
        given = (
            f"{duration.seconds:,} s {duration.nanos:,} ns" if duration.nanos else f"{duration.seconds:,} s"
        )
        raise invalid(field, f"is {given}; {least_s} to {most_s:,} s are allowed")


def check_timestamp(field: str, timestamp: Timestamp) -> None:
    """Raises RequestError if a Timestamp is outside the range of its type."""
    if not (_YEAR_1_S <= timestamp.seconds < _YEAR_10000_S and 0 <= timestamp.nanos < 1_000_000_000):
        raise invalid(field, "must be a time between the years 1 and 9999")
