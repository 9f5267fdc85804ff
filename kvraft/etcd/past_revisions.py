"""Reads at a past revision.

kvraft has no MVCC store, but its watch history records each change with the previous value
(docs/guides/watch.md). A past read takes the current keys and undoes the later changes.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing

from kvraft.client.errors import Compacted
from kvraft.client.kv.watch import Event
from kvraft.client.results import KeyValue
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.proxy.changes import Changes
from kvraft.v1 import kv_pb2

PastValues = Mapping[bytes, KeyValue | None]
"""The past value of each changed key; None if the key did not exist."""


async def check_readable(call: EtcdCall, keys: kv_pb2.KeyRange, revision: int) -> int:
    """Returns the revision of the last compaction, or 0. Raises Compacted if `revision` is before it, and
    KvraftError."""
    query = kv_pb2.StreamRangeRequest(range=keys, limit=1, keys_only=True)
    first: kv_pb2.StreamRangeResponse = await call.read(query, anext)
    if revision < first.compact_revision:
        raise Compacted(ErrorKind.COMPACTED.text, oldest_revision=first.compact_revision)
    return first.compact_revision


async def changed_since(call: EtcdCall, keys: kv_pb2.KeyRange, revision: int, now: int) -> PastValues:
    """Returns the values at `revision` of the keys that changed in (`revision`, `now`]. Raises KvraftError,
    EtcdError."""
    before: dict[bytes, KeyValue | None] = {}
    async for event in events_since(call, keys, revision, now):
        before.setdefault(event.kv.key, event.previous)  # only a key's first change has its value then
    return before


async def events_since(
    call: EtcdCall, keys: kv_pb2.KeyRange, revision: int, now: int
) -> AsyncIterator[Event]:
    """Yields the changes in (`revision`, `now`], with previous values. Raises KvraftError, EtcdError."""
    if revision > now:
        raise EtcdError.of(ErrorKind.FUTURE_REVISION)
    if revision == now:
        return
    changes = Changes(call.caller, keys, start_revision=revision + 1, previous=True)
    async with aclosing(changes.follow()) as updates:
        async for reached, events in updates:
            for event in events:
                if event.revision <= now:
                    yield event
            if reached >= now:
                break
            # Without further events, only a progress notification shows that the watch has reached `now`.
            changes.request_progress()
