"""The results of the less common `kv` calls."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.client.results import Header, KeyValue


@dataclass(frozen=True, slots=True)
class DeleteResult:
    header: Header
    deleted: bool
    """Whether the key existed."""
    previous: KeyValue | None
    """The previous key-value pair, if the key existed and `return_previous` was set."""


@dataclass(frozen=True, slots=True)
class DeleteRangeResult:
    header: Header
    deleted: int
    """Number of keys deleted."""
    more: bool
    """Whether the limit left keys in the range. If so, call again."""


@dataclass(frozen=True, slots=True)
class RangePage:
    header: Header
    kvs: tuple[KeyValue, ...]
    """The key-value pairs of this page, in the requested order."""
    next_page_token: str
    """Token of the next page; empty on the last one."""


@dataclass(frozen=True, slots=True)
class CountResult:
    header: Header
    count: int
    """Number of keys in the range."""


@dataclass(frozen=True, slots=True)
class CompareAndSetResult:
    header: Header
    succeeded: bool
    """Whether the revision matched and the write was applied."""
    current: KeyValue | None
    """After a mismatch, the current key-value pair, or None if the key does not exist."""


@dataclass(frozen=True, slots=True)
class BatchWriteResult:
    header: Header
    existed: tuple[bool, ...]
    """For each operation, whether its key existed just before it."""
