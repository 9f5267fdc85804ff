"""Moments of the state for calls that read for long: streamed ranges, counts, exports, checks.

Each keeps the space of what is deleted meanwhile from being used again, and takes time on the loop, so a
node has only so many at a time, and each connection is limited too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager

from kvraft.api import errors
from kvraft.node.connection_limits import CONNECTION, ConnectionLimit
from kvraft.storage.interfaces import StateView

VIEWS_MAX = 256


class Views:
    """What clients read of one node."""

    __slots__ = ("_take", "limit")

    def __init__(self, take: Callable[[], StateView]) -> None:
        """`take` makes a view of the state as it is."""
        self._take = take
        self.limit = ConnectionLimit(VIEWS_MAX)

    @contextmanager
    def admit(self) -> Iterator[Callable[[], StateView]]:
        """Keeps room for one view, and gives what takes it, later perhaps; whoever takes it closes it. Raises
        RequestError (OVERLOADED)."""
        connection = CONNECTION.get()
        if not self.limit.take(connection):
            raise errors.overloaded(self.limit.refusal(connection, "read snapshots"))
        try:
            yield self._take
        finally:
            self.limit.give_back(connection)

    @contextmanager
    def open(self) -> Iterator[StateView]:
        """Yields the state as it is now, closed in the end. Raises RequestError (OVERLOADED),
        StorageError."""
        with self.admit() as take, closing(take()) as view:
            yield view
