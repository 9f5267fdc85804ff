"""The watches of `client.sessions` for code without an event loop."""

from __future__ import annotations

from kvraft.client.sync.iterating import BlockingWatch
from kvraft.client.users.presence_watch import PresenceBatch
from kvraft.client.users.session_results import Presence, SessionEvent
from kvraft.client.users.session_watch import SessionEventBatch


class SyncSessionWatch(BlockingWatch[SessionEventBatch, SessionEvent]):
    """The blocking version of `SessionWatch`. Any thread can stop it with `close`."""

    __slots__ = ()


class SyncPresenceWatch(BlockingWatch[PresenceBatch, Presence]):
    """The blocking version of `PresenceWatch`. Any thread can stop it with `close`."""

    __slots__ = ()
