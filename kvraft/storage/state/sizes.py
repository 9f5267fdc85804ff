"""The bytes of a state's keys and values, by kind of data and by shard.

The engine updates the counts as it writes rows, and stores them in the same transaction. They are local to a
node, and in neither the digest nor a snapshot: the receiver of a snapshot counts the rows as they arrive.

A state without valid counts, such as one that an earlier release wrote, is counted in key order, a part with
each flush. Until that ends, only changes to the rows that were already counted are added.

This layer cannot import `kvraft.machine`, so it repeats the key layout. A test compares it with the layouts
in the docstrings of that package.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from kvraft.api.shards import SHARDS
from kvraft.storage.interfaces import StateSizes
from kvraft.storage.shard_digests import shard_of_row

KINDS = (
    "history",
    "queues",
    "deduplication",
    "accounts",
    "groups",
    "media",
    "push",
    "change_feed",
    "outbox",
    "keys",
    "audit",
    "auth",
    "timers",
    "other",
)
VERSION = 1
"""Increase this when existing rows change their kind: stored counts of another version are discarded."""
COUNT_ROWS_PER_FLUSH = 50_000
COUNT_BYTES_PER_FLUSH = 16 << 20
"""Limits of one part of the initial count, which then takes about 50 ms."""


def _table(default: str, **values: bytes) -> bytes:
    """Returns the index in `KINDS` for each value of a byte."""
    kinds = {byte: kind for kind, members in values.items() for byte in members}
    return bytes(KINDS.index(kinds.get(byte, default)) for byte in range(256))


_BY_SPACE = _table(
    "other",
    keys=b"\x01\x02",
    deduplication=b"\x03\x05",
    queues=b"\x06\x08\x0a",
    audit=b"\x07",
    accounts=b"\x0b\x10\x11",
    auth=b"\x0c",
    push=b"\x0d\x14",
    timers=b"\x0e",
    media=b"\x0f",
    change_feed=b"\x18\x19",
)
_BY_OWNER_KIND = _table(
    "other",
    accounts=b"\x01\x04\x0a",
    groups=b"\x02",
    queues=b"\x03",
    outbox=b"\x05\x06\x09",
    history=b"\x07",
    media=b"\x08",
    keys=b"\x0b",
    change_feed=b"\x10",
)
_BY_USER_TAG = _table(
    "accounts",
    history=b"ahjortux" + bytes(range(0x90, 0xA0)),
    queues=b"qy" + bytes(range(0xA0, 0xB0)),
    groups=b"gl" + bytes(range(0xB0, 0xC0)),
    media=b"m" + bytes(range(0xC0, 0xD0)),
    push=b"n" + bytes(range(0xD0, 0xE0)),
)
"""The ranges are for new kinds of rows, which then need no change here."""
_BY_INBOX_TAG = _table("outbox", other=b"\xfc", push=b"\xfd", accounts=b"\xfe", queues=b"\xff")
"""Indexed by the byte after 0xff, with which no shard number begins."""
_OWNERS, _USER, _INBOX = 0x04, 0x01, 0x06


def kind_of(key: bytes) -> int:
    """Returns the index in `KINDS` of a row."""
    if key[0] != _OWNERS or len(key) < 4:
        return _BY_SPACE[key[0]]
    if key[3] == _USER:
        for at in range(4, len(key) - 1):
            if not key[at]:
                return _BY_USER_TAG[key[at + 1]]
    elif key[3] == _INBOX and len(key) > 5 and key[4] == 0xFF:
        return _BY_INBOX_TAG[key[5]]
    return _BY_OWNER_KIND[key[3]]


class Tally:
    """The counts of one engine. A transaction changes a `copy`, which replaces the original on commit.

    Invariant: they cover exactly the rows before `uncounted`.
    """

    __slots__ = ("_by_kind", "_by_shard", "uncounted")

    def __init__(self, *, uncounted: bytes | None = None) -> None:
        self._by_kind = [0] * len(KINDS)
        self._by_shard = [0] * SHARDS
        self.uncounted = uncounted
        """The rows from this key on are not counted yet. None: all rows are counted."""

    @classmethod
    def from_record(cls, record: dict[str, Any] | None, index: int) -> Tally:
        """Returns the stored counts of a state at this applied index. If they are missing, or an earlier
        release has written rows since, counting starts again."""
        if record is None or (record["version"], record["index"]) != (VERSION, index):
            return cls(uncounted=b"")
        tally = cls(uncounted=None if record["uncounted"] is None else bytes.fromhex(record["uncounted"]))
        tally._by_kind, tally._by_shard = record["kinds"], record["shards"]
        return tally

    def to_record(self, index: int) -> dict[str, Any]:
        """Returns what `from_record` reads."""
        return {
            "version": VERSION,
            "index": index,
            "uncounted": None if self.uncounted is None else self.uncounted.hex(),
            "kinds": self._by_kind,
            "shards": self._by_shard,
        }

    def copy(self) -> Tally:
        tally = Tally(uncounted=self.uncounted)
        tally._by_kind, tally._by_shard = self._by_kind.copy(), self._by_shard.copy()
        return tally

    @property
    def sizes(self) -> StateSizes:
        return StateSizes(
            by_kind=dict(zip(KINDS, self._by_kind, strict=True)),
            by_shard=tuple(self._by_shard),
            is_complete=self.uncounted is None,
        )

    def add(self, key: bytes, change_bytes: int) -> None:
        """Counts the change in a row's size, unless `count_next` has yet to reach that row."""
        if self.uncounted is None or key < self.uncounted:
            self._by_kind[kind_of(key)] += change_bytes
            shard = shard_of_row(key)
            if shard is not None:
                self._by_shard[shard] += change_bytes

    def count_next(self, rows: Iterable[tuple[bytes, int]]) -> None:
        """Counts the next part of the state. `rows` are the keys and sizes from `uncounted` on."""
        self.uncounted, total_bytes = None, 0
        for number, (key, size_bytes) in enumerate(rows):
            if number >= COUNT_ROWS_PER_FLUSH or total_bytes >= COUNT_BYTES_PER_FLUSH:
                self.uncounted = key
                return
            self.add(key, size_bytes)
            total_bytes += size_bytes
