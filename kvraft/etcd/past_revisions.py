"""Reads at a past revision.

kvraft has no MVCC store, but its watch history records each change with the previous value
(docs/guides/watch.md). A past read takes the current keys and undoes the later changes.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import aclosing

from kvraft.client.results import KeyValue
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.proxy.changes import Changes
from kvraft.v1 import kv_pb2

PastValues = Mapping[bytes, KeyValue | None]
"""The past value of each changed key; None if the key did not exist."""


async def changed_since(call: EtcdCall, keys: kv_pb2.KeyRange, revision: int, now: int) -> PastValues:
    """Returns the values at `revision` of the keys that changed in (`revision`, `now`]. Raises KvraftError,
    EtcdError."""
    if revision > now:
        raise EtcdError.of(ErrorKind.FUTURE_REVISION)
    before: dict[bytes, KeyValue | None] = {}
    if revision == now:
        return before
    changes = Changes(call.caller, keys, start_revision=revision + 1, previous=True)
    async with aclosing(changes.follow()) as updates:
        async for reached, events in updates:
            for event in events:
                if event.revision <= now:
                    # Only a key's first change has its value at `revision`.
                    before.setdefault(event.kv.key, event.previous)
            if reached >= now:
                break
            # Without further events, only a progress notification shows that the watch has reached `now`.
            changes.request_progress()
    return before
