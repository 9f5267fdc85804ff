"""Read snapshots for long-running calls: streamed ranges, counts, exports and checks.

A snapshot keeps the old values of changed rows, and reading it takes time on the event loop.
Their number is therefore limited for the node and for each connection.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager

from kvraft.api import errors
from kvraft.node.connection_limits import CONNECTION, ConnectionLimit
from kvraft.storage.interfaces import StateView

VIEWS_MAX = 256


class Views:
    """The read snapshots of one node's clients."""

    __slots__ = ("_take", "limit")

    def __init__(self, take: Callable[[], StateView]) -> None:
        """`take` opens a read snapshot of the current state."""
        self._take = take
        self.limit = ConnectionLimit(VIEWS_MAX)

    @contextmanager
    def admit(self) -> Iterator[Callable[[], StateView]]:
        """Reserves one read snapshot, and yields the function that opens it, so that a call can be rejected
        before it waits for fresh state. The caller closes the snapshot. Raises RequestError (OVERLOADED)."""
        connection = CONNECTION.get()
        if not self.limit.take(connection):
            raise errors.overloaded(self.limit.refusal(connection, "read snapshots"))
        try:
            yield self._take
        finally:
            self.limit.give_back(connection)

    @contextmanager
    def open(self) -> Iterator[StateView]:
        """Yields a read snapshot of the current state. Raises RequestError (OVERLOADED) or StorageError."""
        with self.admit() as take, closing(take()) as view:
            yield view
