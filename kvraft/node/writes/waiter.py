"""A command that a node has accepted, and the caller that waits for it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from kvraft.api.errors import RequestError
from kvraft.machine.results import Answer

NO_DEADLINE_MS = 1 << 62
_TIMEOUT_MS_MAX = 3_600_000

OnAnswer = Callable[[Answer | RequestError], None]
"""Receives the outcome of a command, once, in the replica's thread."""


class Requester:
    """The client's call for which a command is proposed. The cluster's own commands have none."""

    __slots__ = ("connection", "deadline_ms")

    def __init__(self, connection: str, deadline_ms: int = NO_DEADLINE_MS) -> None:
        self.connection = connection
        self.deadline_ms = deadline_ms
        """On the node's monotonic clock."""

    def is_cancelled(self) -> bool:
        """Returns whether the caller has stopped waiting."""
        return False


def timeout_ms_of(requester: Requester | None, now_ms: int) -> int:
    """Returns the `timeout_ms` with which a command is forwarded to another cell."""
    return 0 if requester is None else min(max(1, requester.deadline_ms - now_ms), _TIMEOUT_MS_MAX)


def remote_requester(timeout_ms: int, now_ms: int) -> Requester | None:
    """Returns the requester of a command that another cell has forwarded. The longest timeout stands for a
    call without a deadline."""
    deadline_ms = now_ms + timeout_ms if timeout_ms < _TIMEOUT_MS_MAX else NO_DEADLINE_MS
    return Requester("another cell", deadline_ms) if timeout_ms else None


@dataclass
class Waiter:
    """A command and its callback."""

    command: bytes
    grows_state: bool
    accepted_ms: int
    """When it began to wait in its current queue."""
    on_answer: OnAnswer
    work: int = 1
    """Its estimated cost (`kvraft.node.writes.estimate`)."""
    traces: tuple[str, ...] = ()
    """The trace parents of its calls (`kvraft.node.writes.entry_traces`)."""
    stream: object = None
    """Identifies the device or Pipeline stream whose order it keeps, if any."""
    requester: Requester | None = None
    number: int = 0
    """Its position among the commands that `Proposals` has accepted."""
    timeout_ms: int = NO_DEADLINE_MS
    """The time that it had left then."""

    def deadline_ms(self) -> int:
        return NO_DEADLINE_MS if self.requester is None else self.requester.deadline_ms

    def left_ms(self, now_ms: int) -> int:
        """Returns the time until its deadline."""
        return self.deadline_ms() - now_ms
