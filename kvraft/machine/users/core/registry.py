"""Command declarations. Each stands beside its handler."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from typing import Any, NamedTuple, TypeVar

from google.protobuf.message import Message

from kvraft.machine.results import Failed, UserDataResult
from kvraft.machine.send_result import SendResult
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader

Outcome = Message | SendResult | UserDataResult | Failed
Steps = Generator[int, None, Outcome]
"""A handler that may take longer than a heartbeat interval yields where it can pause. Its first yield
precedes any change and gives an upper bound of the work ahead. A later one gives work just done that
`UserSpace.work` does not count, which only decides when to pause."""
Handler = Callable[[UserSpace, Any], Outcome | Steps]
HandlerT = TypeVar("HandlerT", bound=Handler)
Estimate = int | Callable[[StateReader, Any], int]
Reads = Callable[[Any], Callable[[StateReader], object] | None]
Followed = Callable[[Any], Iterable[tuple[str, str]]]
Awaited = Callable[[StateReader, Any], Iterable[str | int]]

PLAIN_WORK = 20
"""The work of a command that changes a few rows."""


class Declaration(NamedTuple):
    """What a node needs to know about one kind of command."""

    handler: Handler
    work: Estimate
    """Its approximate cost, which decides only when it is proposed."""
    reads: Reads | None
    """Given a request, returns a function that reads the rows of other owners which the handler will read
    from `UserSpace.foreign`, or None if there are none."""
    optional_reads: Reads | None
    """Like `reads`, for rows that the handler can do without if their cell is unavailable."""
    follows: Followed | None
    """Returns pairs of owners: the effects of the first on the second must arrive before the command. It
    needs `reads`."""
    awaits: Awaited | None
    """Given the state after the command, returns the owners or shards that must have its effects before the
    response is sent, so that the caller reads its own write."""


COMMANDS: dict[str, Declaration] = {}
"""By field name in `UserDataCommand`."""


def command(
    kind: str,
    *,
    work: Estimate = PLAIN_WORK,
    reads: Reads | None = None,
    optional_reads: Reads | None = None,
    follows: Followed | None = None,
    awaits: Awaited | None = None,
) -> Callable[[HandlerT], HandlerT]:
    """Declares a command and its handler."""

    def declare(handler: HandlerT) -> HandlerT:
        assert kind not in COMMANDS, f"{kind} is declared twice"
        COMMANDS[kind] = Declaration(handler, work, reads, optional_reads, follows, awaits)
        return handler

    return declare


def reading(*row_keys: bytes) -> Callable[[StateReader], object]:
    """Returns a function for `Declaration.reads` that reads these rows."""
    return lambda state: [state.get(row_key) for row_key in row_keys]
