"""A watch for code without an event loop."""

from __future__ import annotations

from kvraft.client.kv.watch import Event, EventBatch
from kvraft.client.sync.iterating import BlockingWatch


class SyncWatch(BlockingWatch[EventBatch, Event]):
    """The blocking version of `Watch`. Any thread can stop it with `close`."""

    __slots__ = ()
