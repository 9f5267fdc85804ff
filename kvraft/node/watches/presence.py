"""Presence subscriptions of this node's clients.

A subscription has no queue, only a set of users whose presence may have changed. Its reader looks them up in
the state when it is ready to send, so a slow reader needs no additional memory and skips intermediate states.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from kvraft.api import errors
from kvraft.machine.users.core.space import Touched
from kvraft.node.connection_limits import CONNECTION, ConnectionLimit
from kvraft.node.pacing import Pacer, Steps

NODE_USERS_MAX = 500_000
"""Maximum watched users per node, summed over all subscriptions."""
VIEWER_USERS_MAX = 10_000
"""The same for one viewer, because all end users of a gateway share its connection."""


class Subscription:
    """The pending changes of one stream."""

    __slots__ = ("_changed", "_on_change")

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._changed: dict[str, None] = {}

    def mark(self, user_id: str) -> None:
        """Notes that a user's presence may have changed."""
        self._changed[user_id] = None
        self._on_change()

    def take(self) -> list[str]:
        """Returns the users marked since the last call."""
        changed, self._changed = self._changed, {}
        return list(changed)


class PresenceSubscriptions:
    """All subscriptions of a node, by watched user."""

    __slots__ = ("_by_user", "_by_viewer", "_due", "_pacer", "limit")

    def __init__(self, pacer: Pacer) -> None:
        self._pacer = pacer
        self._due: set[str] = set()
        """The changed users whose subscriptions a job has yet to mark."""
        self._by_user: dict[str, dict[Subscription, None]] = {}
        self._by_viewer = Counter[str]()
        self.limit = ConnectionLimit(NODE_USERS_MAX)

    @contextmanager
    def subscribe(
        self, viewer_id: str, user_ids: list[str], on_change: Callable[[], None]
    ) -> Iterator[Subscription]:
        """Watches distinct users while the context is entered. Raises RequestError (OVERLOADED)."""
        connection, count = CONNECTION.get(), len(user_ids)
        if self._by_viewer[viewer_id] + count > VIEWER_USERS_MAX:
            raise errors.overloaded(f"a viewer may watch at most {VIEWER_USERS_MAX:,} users on one node")
        if not self.limit.take(connection, count):
            raise errors.overloaded(self.limit.refusal(connection, "users in presence subscriptions"))
        self._by_viewer[viewer_id] += count
        subscription = Subscription(on_change)
        for user_id in user_ids:
            self._by_user.setdefault(user_id, {})[subscription] = None
        try:
            yield subscription
        finally:
            self._pacer.run(self._unsubscribe(subscription, user_ids))
            self._by_viewer[viewer_id] -= count
            if not self._by_viewer[viewer_id]:
                del self._by_viewer[viewer_id]
            self.limit.give_back(connection, count)

    def _unsubscribe(self, subscription: Subscription, user_ids: list[str]) -> Steps:
        for user_id in user_ids:
            del self._by_user[user_id][subscription]
            if not self._by_user[user_id]:
                del self._by_user[user_id]
            yield 1

    def publish(self, touched: Touched) -> None:
        """Marks the users whose sessions or visibility an applied entry changed."""
        if self._by_user and (touched.sessions or touched.visibility):
            changed = dict.fromkeys(user_id for user_id, _ in touched.sessions) | touched.visibility
            if user_ids := [each for each in changed if each in self._by_user and each not in self._due]:
                self._due.update(user_ids)
                self._pacer.run(self._mark(user_ids))

    def mark_all(self) -> None:
        """Wakes every subscription, because the state was replaced or the node stops serving."""
        self._pacer.run(self._mark(list(self._by_user)))

    def _mark(self, user_ids: list[str]) -> Steps:
        for user_id in user_ids:
            self._due.discard(user_id)
            for subscription in list(self._by_user.get(user_id, ())):
                subscription.mark(user_id)
                yield 1
