"""`client.push` for code without an event loop."""

from __future__ import annotations

from kvraft.client.messaging.push import Push
from kvraft.client.sync.blocking import Blocking, blocking


class SyncPush(Blocking[Push]):
    """`client.push`: the methods of `Push`, blocking."""

    __slots__ = ()

    set_token = blocking(Push.set_token)
    delete_token = blocking(Push.delete_token)
    tokens = blocking(Push.tokens)
    lease = blocking(Push.lease)
    acknowledge = blocking(Push.acknowledge)
