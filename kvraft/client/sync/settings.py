"""`client.settings` for code without an event loop."""

from __future__ import annotations

from kvraft.client.sync.blocking import Blocking, blocking
from kvraft.client.sync.iterating import blocking_stream
from kvraft.client.users.settings import Settings


class SyncSettings(Blocking[Settings]):
    """`client.settings`: the methods of `Settings`, blocking."""

    __slots__ = ()

    get = blocking(Settings.get)
    update = blocking(Settings.update)
    update_conversation = blocking(Settings.update_conversation)
    conversations = blocking(Settings.conversations)
    all_conversations = blocking_stream(Settings.all_conversations)
