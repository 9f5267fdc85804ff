"""The long polls that wait for a change of a device's queue, on any node."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from kvraft.api import errors
from kvraft.node.connection_limits import CONNECTION, ConnectionLimit
from kvraft.node.pacing import Pacer

WAITERS_MAX = 30_000


class QueueWaiters:
    """The waiters of one node, by (user, device)."""

    __slots__ = ("_pacer", "_waiters", "limit")

    def __init__(self, pacer: Pacer) -> None:
        self._pacer = pacer
        self._waiters: dict[tuple[str, str], dict[Callable[[], None], str]] = {}
        """By device: each callback, and the connection that is charged for it."""
        self.limit = ConnectionLimit(WAITERS_MAX)

    def __bool__(self) -> bool:
        """Returns whether any call is waiting."""
        return bool(self._waiters)

    def add(self, device: tuple[str, str], on_change: Callable[[], None]) -> None:
        """Calls `on_change` whenever the queue changed, until it is removed. Raises RequestError."""
        connection = CONNECTION.get()
        if not self.limit.take(connection):
            raise errors.overloaded(self.limit.refusal(connection, "calls waiting for messages"))
        self._waiters.setdefault(device, {})[on_change] = connection

    def remove(self, device: tuple[str, str], on_change: Callable[[], None]) -> None:
        """Unregisters a callback, and releases its share of the limit."""
        waiters = self._waiters[device]
        self.limit.give_back(waiters.pop(on_change))
        if not waiters:
            del self._waiters[device]

    def wake(self, devices: Iterable[tuple[str, str]]) -> None:
        """Wakes the waiters of these queues."""
        if self._waiters:
            for device in devices:
                for on_change in self._waiters.get(device, ()):
                    on_change()

    def wake_all(self) -> None:
        """Wakes all waiters, because the state was replaced, shards have left or the node stops serving."""
        self._pacer.for_each(self._waiters, lambda device: self.wake((device,)), 1)
