"""`client.settings` for code without an event loop."""

from __future__ import annotations

from kvraft.client.sync.blocking import Blocking, blocking
from kvraft.client.users.settings import Settings


class SyncSettings(Blocking[Settings]):
    """`client.settings`: the methods of `Settings`, blocking."""

    __slots__ = ()

    get = blocking(Settings.get)
    update = blocking(Settings.update)
