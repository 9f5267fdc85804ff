"""Ranges of keys."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.client.arguments import checked
from kvraft.v1 import kv_pb2


@checked
@dataclass(frozen=True, slots=True)
class KeyRange:
    """The keys from `start` (inclusive) to `end` (exclusive), ordered as unsigned bytes."""

    start: bytes = b""
    """Inclusive lower bound (empty: unbounded)."""
    end: bytes = b""
    """Exclusive upper bound (empty: unbounded)."""

    @classmethod
    def prefix(cls, prefix: bytes) -> KeyRange:
        """Returns the range of keys that start with `prefix`. An empty prefix matches all keys."""
        head = prefix.rstrip(b"\xff")
        end = head[:-1] + bytes([head[-1] + 1]) if head else b""
        return cls(prefix, end)

    @classmethod
    def single(cls, key: bytes) -> KeyRange:
        """Returns the range that contains only `key`."""
        return cls(key, key + b"\0")

    def after(self, key: bytes, *, reverse: bool) -> KeyRange:
        """Returns the remainder of the range after `key`."""
        if reverse:
            return KeyRange(self.start, key)
        return KeyRange(key + b"\0", self.end)

    @property
    def is_empty(self) -> bool:
        return bool(self.end) and self.start >= self.end

    def to_message(self) -> kv_pb2.KeyRange:
        return kv_pb2.KeyRange(start=self.start, end=self.end)
