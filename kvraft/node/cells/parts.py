"""The commands of a routed write, and the order among those of one user or group."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from kvraft.api.errors import RequestError
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Answer

Outcome = Answer | RequestError


class Stage(Enum):
    """Where a command is on its way."""

    PREPARING = auto()
    READY = auto()
    LOCAL = auto()
    """Given to this node's replica, which keeps it ahead of later commands."""
    BUSY = auto()
    """Sent to another cell, or waiting for a retry."""
    DONE = auto()


class Part:
    """One command of a write."""

    __slots__ = (
        "backlog",
        "command",
        "earlier",
        "ended",
        "has_effects",
        "is_idempotent",
        "is_in_doubt",
        "later",
        "may_be_overtaken",
        "on_turn",
        "outcome",
        "owner_id",
        "prerequisites",
        "shard",
        "stage",
        "unavailable_cell",
    )

    def __init__(self, command: Command, shard: int, owner_id: str, on_turn: Callable[[], None]) -> None:
        """`on_turn` is called when an earlier command may have stopped holding this one back."""
        self.command = command
        self.shard = shard
        self.owner_id = owner_id
        self.on_turn = on_turn
        self.stage = Stage.PREPARING
        self.earlier: Part | None = None
        self.later: Part | None = None
        """Its neighbors among the unfinished commands of its owner."""
        self.may_be_overtaken = False
        self.ended: asyncio.Event | None = None
        """Exists if it writes rows that the commands of other owners read."""
        self.prerequisites: Sequence[Part] = ()
        """Earlier such commands, which must end before it reads their shards."""
        self.backlog: dict[tuple[int, int], int] = {}
        """The outbox entries that must be delivered before it (`urgent.Backlog`)."""
        self.has_effects = True
        """False if its caller certainly need not wait for any outbox entry."""
        self.is_idempotent = True
        self.is_in_doubt = False
        """Whether an attempt may have been applied."""
        self.outcome: Outcome | None = None
        self.unavailable_cell: int | None = None
        """The cell because of which it has failed."""

    def blocker(self) -> Part | None:
        """Returns the latest command that must be applied before this one."""
        earlier = self.earlier
        while earlier is not None and earlier.may_be_overtaken:
            earlier = earlier.earlier
        return earlier

    def followers(self) -> list[Part]:
        """Returns the commands whose `blocker` this is, or would be if it could not be overtaken."""
        found, later = [], self.later
        while later is not None:
            found.append(later)
            later = later.later if later.may_be_overtaken else None
        return found


class Order:
    """The unfinished commands of each user or group, oldest first. Writes that share one keep their order."""

    __slots__ = ("_last", "_prerequisites")

    def __init__(self) -> None:
        self._last: dict[str, Part] = {}
        self._prerequisites: dict[Part, None] = {}

    def append(self, part: Part) -> None:
        if (last := self._last.get(part.owner_id)) is not None:
            part.earlier, last.later = last, part
        self._last[part.owner_id] = part
        if part.ended is not None:
            self._prerequisites[part] = None
        elif self._prerequisites and part.stage is Stage.PREPARING:
            part.prerequisites = list(self._prerequisites)

    def may_hold_back(self, owner_id: str) -> bool:
        """Returns whether a new command of a user or group may have to wait for an earlier one."""
        return owner_id in self._last or bool(self._prerequisites)

    def replace(self, first: Part, part: Part) -> None:
        """Gives `part` the place of the oldest command of its owner, if that was appended."""
        part.later, first.later = first.later, None
        if part.later is not None:
            part.later.earlier = part
        elif self._last.get(part.owner_id) is first:
            self._last[part.owner_id] = part

    def remove(self, part: Part) -> None:
        """Does nothing for a command that was not appended."""
        if part.ended is not None:
            self._prerequisites.pop(part, None)
            part.ended.set()
        earlier, later = part.earlier, part.later
        part.earlier = part.later = None
        if earlier is not None:
            earlier.later = later
        if later is not None:
            later.earlier = earlier
        elif self._last.get(part.owner_id) is part:
            if earlier is None:
                del self._last[part.owner_id]
            else:
                self._last[part.owner_id] = earlier


@dataclass(frozen=True, slots=True)
class ListOptions:
    """How a sharded cluster treats the commands of a list. By default they are ordered among themselves."""

    order: Order | None = None
    """Also orders them behind earlier lists, such as those of a stream."""
    is_unordered: bool = False
    """They are separate calls, and none waits for another."""
    on_progress: Callable[[Sequence[Outcome | None]], None] | None = None
    """Receives the outcomes so far, whenever others are waiting for another cell. The list then does not fail
    as a whole because other cells are unavailable."""
    partial_after_s: float | None = None
    """Once some commands have ended and no cell has responded for this long, the others fail."""


DEFAULT_OPTIONS = ListOptions()
