"""The laws that rows of user data keep, and how one that is broken is told."""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import NamedTuple, Protocol, TypeVar

from google.protobuf.message import DecodeError

from kvraft.storage.interfaces import StateReader

COUNTER_LAW = "COUNTER_LAW"
DANGLING_REFERENCE = "DANGLING_REFERENCE"
ORPHANED_BODY = "ORPHANED_BODY"
REFERENCE_COUNT = "REFERENCE_COUNT"
MISPLACED_INDEX = "MISPLACED_INDEX"
UNREADABLE_ROW = "UNREADABLE_ROW"

UNREADABLE = (DecodeError, UnicodeDecodeError, struct.error)
"""What is raised where a row is not of its kind."""

RowT = TypeVar("RowT")


class Finding(NamedTuple):
    """A broken law."""

    law: str
    subject: str
    """Where: a user, device, group."""
    detail: str


class Report(Protocol):
    """Where those who check a part of the rows say what they find."""

    is_sharded: bool

    @property
    def state(self) -> StateReader: ...

    def owner(self, row_key: bytes, decode: Callable[[bytes], RowT], subject: str) -> RowT | None: ...

    def refers_to(self, body_owner: str, body_id: int) -> None: ...

    def found(self, law: str, subject: str, detail: str) -> None: ...


def read_row(decode: Callable[[bytes], RowT], row: bytes | None) -> RowT | None:
    """Returns a decoded row; None: it is not there, or cannot be read."""
    try:
        return None if row is None else decode(row)
    except UNREADABLE:
        return None


def queue_subject(user_id: str, device_id: str) -> str:
    """Returns how a queue is named in findings."""
    return f"user {user_id}, device {device_id}"
