"""A key range at one revision.

kvraft has no MVCC store, but its watch history records each change with the previous value
(docs/guides/watch.md). A snapshot reads the current keys and undoes the later changes.

etcd has no page tokens, and each page reports the number of keys in the rest of the range. The proxy
therefore keeps the snapshot of a truncated range. The next page then counts only the keys that it has left
behind, and reads only the new history. Without a kept snapshot, the result is the same.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import aclosing, suppress
from itertools import islice
from operator import attrgetter
from typing import Any, NamedTuple

import grpc
from sortedcontainers import SortedDict

from kvraft.client.errors import Compacted
from kvraft.client.kv.keys import KeyRange
from kvraft.client.kv.watch import Event, EventKind
from kvraft.client.results import KeyValue
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.proxy.changes import Changes
from kvraft.v1 import common_pb2, kv_pb2

KEPT_MAX = 256
KEPT_BYTES_MAX = 64 << 20
"""The limits on the kept snapshots. The least recently used are dropped."""
_CHANGE_BYTES = 400
"""The memory of a changed key, apart from the key and its value."""
_KEYS_PER_REVISION = 10
"""About as many keys can be counted in the time that one revision of the history takes."""
_CHUNK_KEYS = 500

Row = KeyValue | kv_pb2.KeyValue


class HistoryLostError(EtcdError):
    """The changes during a read of the current revision are no longer in the history. A retry may succeed."""


class _Change(NamedTuple):
    past: KeyValue | None
    """None if the key did not exist at the snapshot's revision."""
    exists: bool


class Snapshot:
    """A key range at a given revision, or for 0 at that of its next read. One call uses it at a time.

    Invariant: `_changes` has the keys of `keys` that changed in (`revision`, `_followed`].
    """

    def __init__(self, keys: KeyRange, revision: int, *, is_stale: bool = False) -> None:
        """`is_stale` allows a node to choose the revision without asking the leader."""
        self.keys = keys
        self.revision = self._followed = revision
        self.is_pinned = revision > 0
        self.header = common_pb2.ResponseHeader()
        """That of the current call's first read."""
        self._has_read = False
        self.size_bytes = 0
        self._is_stale = is_stale
        self._changes: SortedDict = SortedDict()
        self._count: int | None = None
        self._has_deadlines = False
        """Whether a key with a deadline has been seen. Such a key leaves a range before the history has its
        deletion, so one count cannot be derived from another."""

    @classmethod
    def resumed(cls, call: EtcdCall, keys: KeyRange, revision: int, *, is_stale: bool) -> Snapshot:
        """Takes the caller's nearest kept snapshot of which `keys` is the rest, or returns a new one."""
        nearest: Snapshot | None = None
        for kept, caller in call.shared.snapshots.items():
            if (
                caller is call.caller
                and (kept.revision == revision if revision else not kept.is_pinned)
                and _is_rest(keys, kept.keys)
                and (nearest is None or _is_rest(kept.keys, nearest.keys))
            ):
                nearest = kept
        if nearest is None:
            return cls(keys, revision, is_stale=is_stale)
        del call.shared.snapshots[nearest]
        nearest._has_read, nearest.is_pinned, nearest._is_stale = False, revision > 0, is_stale
        return nearest

    def keep(self, call: EtcdCall) -> None:
        """Keeps the snapshot for the caller's next page."""
        kept = call.shared.snapshots
        if self.size_bytes <= KEPT_BYTES_MAX:
            kept[self] = call.caller
        size_bytes = sum(each.size_bytes for each in kept)
        while len(kept) > KEPT_MAX or size_bytes > KEPT_BYTES_MAX:
            size_bytes -= kept.popitem(last=False)[0].size_bytes

    async def scan(
        self, call: EtcdCall, keys: KeyRange, *, expected: int = 0, reverse: bool = False, keys_only: bool
    ) -> AsyncGenerator[Sequence[Row], None]:
        """Yields the rows of `keys` in small chunks, across failovers. Raises KvraftError, EtcdError.

        With `expected`, it requests only that many keys, and twice as many whenever the caller continues.
        """
        left = expected

        def request() -> kv_pb2.StreamRangeRequest:
            return kv_pb2.StreamRangeRequest(
                range=keys.to_message(), limit=left, reverse=reverse, keys_only=keys_only, **self._freshness()
            )

        while not keys.is_empty:
            async with aclosing(call.read(request)) as pages:
                async for page in pages:
                    if self.is_pinned and not self._has_read:
                        _check_not_compacted(self.revision, page)
                    await self._advance(call, page.header)
                    if not page.kvs:
                        continue
                    self._has_deadlines |= any(kv.HasField("expire_time") for kv in page.kvs)
                    rest = keys.after(page.kvs[-1].key, reverse=reverse)
                    read = KeyRange(rest.end, keys.end) if reverse else KeyRange(keys.start, rest.start)
                    keys, left = rest, left and left - len(page.kvs)
                    async for chunk in self._undone(page.kvs, read, reverse=reverse):
                        yield chunk
                    if keys.is_empty or (expected and not left):
                        break
                else:
                    async for chunk in self._undone((), keys, reverse=reverse):
                        yield chunk
                    return
            left = expected = 2 * expected

    async def count(self, call: EtcdCall, keys: KeyRange) -> int:
        """Shrinks the snapshot to `keys`, and returns their number. Raises KvraftError, EtcdError."""
        if keys != self.keys:
            is_forward = keys.end == self.keys.end
            left = KeyRange(self.keys.start, keys.start) if is_forward else KeyRange(keys.end, self.keys.end)
            if self._count is not None:
                self._count -= await self._count_of(call, left)
            for key in list(self._changed(left)):
                self.size_bytes -= _size_of(key, self._changes.pop(key).past)
            self.keys = keys
        if self._count is None or self._has_deadlines:
            self._count = await self._count_of(call, keys)
        return self._count

    async def _count_of(self, call: EtcdCall, keys: KeyRange) -> int:
        query = kv_pb2.RangeRequest(range=keys.to_message(), count_only=True, **self._freshness())
        result = await call.invoke(query, kv_pb2.RangeResponse)
        await self._advance(call, result.header)
        return result.count - self._growth(keys)

    def _freshness(self) -> dict[str, Any]:
        """Returns the consistency of the next read. A pinned one is never stale, because a lagging node would
        report a valid revision as a future one."""
        if self._has_read and self._followed:
            return {"consistency": common_pb2.CONSISTENCY_AT_LEAST, "min_revision": self._followed}
        return {"consistency": common_pb2.CONSISTENCY_STALE} if self._is_stale and not self.is_pinned else {}

    async def _advance(self, call: EtcdCall, header: common_pb2.ResponseHeader) -> None:
        """Learns the changes up to the revision of a read."""
        if not self._has_read:
            if header.cluster_id != self.header.cluster_id:  # a restored cluster reuses revisions
                self._restart(self.revision, None)
            self._has_read = True
            self.header.CopyFrom(header)
            if not self.is_pinned:
                self._restart(header.revision, await self._count_at(call, header.revision))
        await self._follow(call, header.revision)

    async def _count_at(self, call: EtcdCall, revision: int) -> int | None:
        """Derives the count at a later revision from the history, if that is cheaper than counting."""
        if self._count is not None and 0 <= (revision - self._followed) * _KEYS_PER_REVISION <= self._count:
            with suppress(HistoryLostError):
                await self._follow(call, revision)
                return self._count + self._growth(self.keys)
        return None

    def _restart(self, revision: int, count: int | None) -> None:
        self.revision = self._followed = revision
        self._count, self.size_bytes = count, 0
        self._changes.clear()

    async def _follow(self, call: EtcdCall, now: int) -> None:
        try:
            async for event in events_since(call, self.keys, self._followed, now):
                key = event.kv.key
                self._has_deadlines |= bool(event.previous and event.previous.expire_time)
                if (known := self._changes.get(key)) is None:  # only a key's first change has its past value
                    self.size_bytes += _size_of(key, event.previous)
                past = event.previous if known is None else known.past
                self._changes[key] = _Change(past, exists=event.kind is EventKind.PUT)
        except Compacted:
            if self.is_pinned:
                raise
            raise HistoryLostError(grpc.StatusCode.UNAVAILABLE, "kvraft: the read was interrupted") from None
        self._followed = now

    def _changed(self, keys: KeyRange, *, reverse: bool = False) -> Iterator[bytes]:
        found: Iterator[bytes] = self._changes.irange(keys.start, keys.end or None, (True, False), reverse)
        return found

    def _growth(self, keys: KeyRange) -> int:
        """Returns by how many keys a range has grown since the revision."""
        changes = (self._changes[key] for key in self._changed(keys))
        return sum(change.exists - (change.past is not None) for change in changes)

    async def _undone(
        self, current: Sequence[kv_pb2.KeyValue], keys: KeyRange, *, reverse: bool
    ) -> AsyncGenerator[Sequence[Row], None]:
        """Yields the past rows of a range, given its current ones."""
        changes = self._changes
        if not changes:
            yield current
            return
        unchanged = (kv for kv in current if kv.key not in changes)
        past = filter(None, (changes[key].past for key in self._changed(keys, reverse=reverse)))
        rows = heapq.merge(unchanged, past, key=attrgetter("key"), reverse=reverse)
        while chunk := list(islice(rows, _CHUNK_KEYS)):
            yield chunk
            await asyncio.sleep(0)


async def check_readable(call: EtcdCall, keys: KeyRange, revision: int) -> int:
    """Returns the revision of the last compaction, or 0. Raises Compacted if `revision` is before it, and
    KvraftError."""
    query = kv_pb2.StreamRangeRequest(range=keys.to_message(), limit=1, keys_only=True)
    async with aclosing(call.read(lambda: query)) as pages:
        first = await anext(pages)
    _check_not_compacted(revision, first)
    return first.compact_revision


async def events_since(
    call: EtcdCall, keys: KeyRange, revision: int, now: int
) -> AsyncGenerator[Event, None]:
    """Yields the changes in (`revision`, `now`], with previous values. Raises KvraftError, EtcdError."""
    if revision > now:
        raise EtcdError.of(ErrorKind.FUTURE_REVISION)
    if revision == now:
        return
    changes = Changes(call.caller, keys.to_message(), start_revision=revision + 1, previous=True)
    async with aclosing(changes.follow()) as updates:
        async for reached, events in updates:
            for event in events:
                if event.revision <= now:
                    yield event
            if reached >= now:
                break
            # Without further events, only a progress notification shows that the watch has reached `now`.
            changes.request_progress()


def _check_not_compacted(revision: int, page: kv_pb2.StreamRangeResponse) -> None:
    if revision < page.compact_revision:
        raise Compacted(ErrorKind.COMPACTED.text, oldest_revision=page.compact_revision)


def _is_rest(part: KeyRange, whole: KeyRange) -> bool:
    """Returns whether `part` is what remains of `whole` after some pages in either direction."""
    if part.end == whole.end:
        return part.start >= whole.start
    return part.start == whole.start and bool(part.end) and (not whole.end or part.end < whole.end)


def _size_of(key: bytes, past: KeyValue | None) -> int:
    return _CHANGE_BYTES + len(key) + (0 if past is None else len(past.value))
