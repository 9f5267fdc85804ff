"""`client.changes` for code without an event loop."""

from __future__ import annotations

from kvraft.client.messaging.changes import Changes
from kvraft.client.sync.blocking import Blocking, blocking


class SyncChanges(Blocking[Changes]):
    """`client.changes`: the methods of `Changes`, blocking."""

    __slots__ = ()

    subscribe = blocking(Changes.subscribe)
    unsubscribe = blocking(Changes.unsubscribe)
    subscriptions = blocking(Changes.subscriptions)
    lease = blocking(Changes.lease)
    acknowledge = blocking(Changes.acknowledge)
