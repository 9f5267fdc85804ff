"""The kinds of invariant violations in user data, and the report that collects them."""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Callable
from typing import NamedTuple, TypeVar

from google.protobuf.message import DecodeError

from kvraft.storage.interfaces import StateReader

COUNTER_LAW = "COUNTER_LAW"
DANGLING_REFERENCE = "DANGLING_REFERENCE"
ORPHANED_BODY = "ORPHANED_BODY"
REFERENCE_COUNT = "REFERENCE_COUNT"
MISPLACED_INDEX = "MISPLACED_INDEX"
UNREADABLE_ROW = "UNREADABLE_ROW"

UNREADABLE = (DecodeError, IndexError, OverflowError, ValueError, struct.error)
"""What decoding a malformed row raises."""

RowT = TypeVar("RowT")


class Finding(NamedTuple):
    """A violation of the invariant `law` by `subject`, such as a user, device or group."""

    law: str
    subject: str
    detail: str


class Report:
    """The state under check, and the findings so far, which the caller may clear."""

    def __init__(self, state: StateReader, *, has_delays: bool) -> None:
        self.state, self.has_delays = state, has_delays
        """With sharding or during an erasure, effects are delayed, so rows of different owners are not
        compared."""
        self.findings: list[Finding] = []
        self.references = Counter[bytes]()
        """The number of entries seen that refer to each body, by its key."""
        self.reaction_bytes = Counter[bytes]()
        """By the key of each head row of the current owner: its size of all reactions, less those seen."""

    def found(self, invariant: str, subject: str, detail: str) -> None:
        self.findings.append(Finding(invariant, subject, detail))

    def compare(self, subject: str, counter: str, stored: int, actual: int) -> None:
        """Reports a stored counter that differs from the actual count."""
        if stored != actual:
            self.found(COUNTER_LAW, subject, f"{counter} is {stored}, but the actual count is {actual}")

    def owner(self, row_key: bytes, decode: Callable[[bytes], RowT], subject: str) -> RowT | None:
        """Returns the decoded parent of other rows. If it is missing or unreadable, reports that."""
        row = self.state.get(row_key)
        decoded = read_row(decode, row)
        if row is None:
            self.found(DANGLING_REFERENCE, subject, "does not exist, but still has rows")
        elif decoded is None:
            self.found(UNREADABLE_ROW, subject, f"row {row_key.hex()} cannot be read")
        return decoded


def read_row(decode: Callable[[bytes], RowT], row: bytes | None) -> RowT | None:
    """Returns a decoded row, or None if it is missing or unreadable."""
    try:
        return None if row is None else decode(row)
    except UNREADABLE:
        return None


def queue_subject(user_id: str, device_id: str) -> str:
    """Returns the name of a queue in findings."""
    return f"user {user_id}, device {device_id}"
