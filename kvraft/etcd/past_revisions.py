"""What keys held at a revision that is past.

kvraft keeps no old revisions, but what was changed and what was there before, as long as watches can go back
(docs/guides/watch.md). So whoever wants to know reads the keys as they are, and undoes what has changed since
then.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import aclosing

from kvraft.client.results import KeyValue
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import EtcdError, Refusal
from kvraft.proxy.changes import Changes
from kvraft.v1 import kv_pb2

Before = Mapping[bytes, KeyValue | None]
"""What keys held before they were changed; None: they were not there."""


async def changed_since(call: EtcdCall, keys: kv_pb2.KeyRange, revision: int, now: int) -> Before:
    """Returns what those keys of a range held at a revision that were changed after it, up to the revision
    `now`. Raises KvraftError, EtcdError."""
    if revision > now:
        raise EtcdError.of(Refusal.FUTURE_REVISION)
    before: dict[bytes, KeyValue | None] = {}
    if revision == now:
        return before
    changes = Changes(call.caller, keys, start_revision=revision + 1, previous=True)
    async with aclosing(changes.follow()) as told:
        async for reached, events in told:
            for event in events:
                if event.revision <= now:
                    before.setdefault(event.kv.key, event.previous)
            if reached >= now:
                break
            changes.ask()
    return before
