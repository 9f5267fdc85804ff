"""Limits that keep one connection from exhausting a resource of the node.

A connection may hold at most as much as it leaves free. The first therefore gets half of the limit, and each
later one half of the rest (the dynamic thresholds of Choudhury and Hahne, 1998). This needs no reservations
and no configuration.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Protocol

from kvraft.machine.caller import NOBODY, Caller

CONNECTION: ContextVar[str] = ContextVar("connection", default="")
"""The remote address of the client connection that the running task serves, or empty for the node's own
work."""


CALLER: ContextVar[Caller] = ContextVar("caller", default=NOBODY)
"""The principal for whom the running task works, if auth is enabled."""


class Credentials(Protocol):
    """A call's credentials, which can expire or be revoked while it waits."""

    def is_lapsed(self) -> bool: ...


CREDENTIALS: ContextVar[Credentials | None] = ContextVar("credentials", default=None)
"""The credentials of `CALLER`."""

DEADLINE: ContextVar[tuple[Callable[[], object] | None, int]] = ContextVar("deadline", default=(None, 0))
"""The task that serves a call, and the call's deadline on the monotonic clock, in milliseconds. Other tasks
inherit the variable, but may outlive the call. The reference is weak, because a cycle would keep the call's
request and connection in memory until the next garbage collection."""


class ConnectionLimit:
    """How much of one limit each connection holds."""

    __slots__ = ("_held", "_limit", "_taken")

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._taken = 0
        self._held: dict[str, int] = {}

    def held_by(self, connection: str) -> int:
        """Returns the amount that a connection holds."""
        return self._held.get(connection, 0)

    @property
    def taken(self) -> int:
        """The amount that all connections hold."""
        return self._taken

    def has_room(self, connection: str, amount: int = 1) -> bool:
        """Returns whether `amount` more would leave to the others as much as the connection then holds."""
        return self.held_by(connection) + amount <= self._limit - self._taken - amount

    def take(self, connection: str, amount: int = 1) -> bool:
        """Acquires `amount` if `has_room` allows it. Returns whether it did."""
        if not self.has_room(connection, amount):
            return False
        self.add(connection, amount)
        return True

    def add(self, connection: str, amount: int = 1) -> None:
        """Acquires `amount` without checking the limit."""
        self._held[connection] = self.held_by(connection) + amount
        self._taken += amount

    def refusal(self, connection: str, what: str) -> str:
        """Returns why `take` refused. `what` names the resource, in the plural."""
        held = self._held.get(connection, 0)
        return (
            f"this node allows {self._limit:,} {what}; {self._taken:,} are in use, {held:,} of them by this "
            "connection, which may use at most half of what other connections leave free"
        )

    def give_back(self, connection: str, amount: int = 1) -> None:
        """Releases an amount that `take` or `add` acquired."""
        self._taken -= amount
        left = self._held[connection] - amount
        if left:
            self._held[connection] = left
        else:
            del self._held[connection]
