"""The commands of a routed write, and the order among those of one user or group."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from kvraft.api.errors import RequestError
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import plain, shards
from kvraft.machine.cells.commands import hold_id_at
from kvraft.machine.plain import MarkRead, Outgoing
from kvraft.machine.results import Answer
from kvraft.machine.users.messages import read_markers
from kvraft.node.cells import request_ids
from kvraft.node.cells.host import RoutingHost

Outcome = Answer | RequestError
_USER_DATA_TAG = Command(user_data={}).SerializeToString()[:1]


class Stage(Enum):
    """The progress of a command through the router."""

    PREPARING = auto()
    READY = auto()
    LOCAL = auto()
    """Given to this node's replica, which keeps it ahead of later commands."""
    BUSY = auto()
    """Sent to another cell, in a list that may skip it, or waiting for a retry."""
    DONE = auto()


class Part:
    """One command of a write."""

    __slots__ = (
        "_command",
        "after_seq",
        "backlog",
        "earlier",
        "encoded",
        "ended",
        "foreign",
        "has_effects",
        "is_idempotent",
        "is_in_doubt",
        "is_to_group",
        "later",
        "may_be_overtaken",
        "on_turn",
        "outcome",
        "owner_id",
        "prerequisites",
        "sender_id",
        "shard",
        "stage",
        "unavailable_cell",
    )

    def __init__(
        self, command: Command | None, shard: int, owner_id: str, on_turn: Callable[[], None]
    ) -> None:
        """`on_turn` is called when an earlier command may have stopped holding this one back. Without a
        `command`, `encoded` must be set."""
        self._command = command
        self.encoded = b""
        """Its whole request, if that is proposed as it is and not in a list."""
        self.sender_id = ""
        """With `encoded`, the sender of a message that reads no more than `sender_rows` attaches."""
        self.is_to_group = False
        """Whether `lone_part` has found a send or read marker for a group, which goes without foreign
        rows."""
        self.foreign = b""
        """What `sender_rows` has attached, as encoded fields of `Command`."""
        self.after_seq = 0
        """With `foreign`, the last entry from its sender to its recipient, which a frame has already
        taken."""
        self.shard = shard
        self.owner_id = owner_id
        self.on_turn = on_turn
        self.stage = Stage.PREPARING
        self.earlier: Part | None = None
        self.later: Part | None = None
        """Its neighbors among the unfinished commands of its owner."""
        self.may_be_overtaken = False
        """Whether later commands of its owner need not wait for it."""
        self.ended: asyncio.Event | None = None
        """Set when it ends. Only a command that writes rows that other owners' commands read has one."""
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

    @property
    def command(self) -> Command:
        """The command as a member of a list."""
        if self._command is None:
            self._command = Command(user_data=Command.FromString(self.encoded).user_data)
        return self._command

    def drop_encoding(self) -> None:
        """Makes it travel in a list, so that `command` may be changed."""
        self._command = self.command
        self.encoded, self.sender_id, self.foreign, self.after_seq = b"", "", b"", 0

    def blocker(self) -> Part | None:
        """Returns the latest command that must be applied before this one."""
        earlier = self.earlier
        while earlier is not None and earlier.may_be_overtaken:
            earlier = earlier.earlier
        return earlier

    def follows_proposal(self, checked: set[Part]) -> bool:
        """Returns whether it only waits for the outcome of an earlier command that has been proposed. It
        assumes so for those in `checked`, which the caller tests too, so that a batch takes linear time."""
        earlier = self.blocker()
        while earlier is not None and earlier.stage is Stage.READY and earlier not in checked:
            earlier = earlier.blocker()
        return self.stage is Stage.READY and earlier is not None and earlier.stage is not Stage.PREPARING

    def followers(self) -> list[Part]:
        """Returns the commands whose `blocker` this is, or would be if it could not be overtaken."""
        found, later = [], self.later
        while later is not None:
            found.append(later)
            later = later.later if later.may_be_overtaken else None
        return found


def has_error(parts: list[Part]) -> bool:
    return any(isinstance(each.outcome, RequestError) for each in parts)


def is_send(part: Part) -> bool:
    command = part.command
    return command.HasField("user_data") and command.user_data.HasField("send_message")


def lone_part(data: bytes, on_turn: Callable[[], None], host: RoutingHost) -> Part | None:
    """Returns the part of a lone send or read marker, or None for any other request. These are the most
    frequent writes, so they are routed in their encoded form."""
    if not data.startswith(_USER_DATA_TAG):
        return None
    scanned = plain.scan(data)
    command = scanned.commands[0] if scanned.is_whole else _simple_send(Command.FromString(data))
    if isinstance(command, Outgoing):
        owner_id = command.group_id or command.user_id
        part = Part(None, shards.of_owner(owner_id), owner_id, on_turn)
        part.encoded, part.sender_id, part.is_to_group = data, command.sender_id, bool(command.group_id)
        part.has_effects = command.keep_history or (command.copy_to_sender and not part.is_to_group)
        return part if part.sender_id else None
    if isinstance(command, MarkRead) and (not command.group_id or _is_local_marker(host, command)):
        part = Part(None, shards.of_owner(command.user_id), command.user_id, on_turn)
        part.encoded, part.stage, part.is_to_group = data, Stage.READY, bool(command.group_id)
        part.has_effects = part.is_idempotent = False
        return part
    return None


def _is_local_marker(host: RoutingHost, request: MarkRead) -> bool:
    """Returns whether this cell has all that a marker in a group reads. During a backup, the effects that
    would outdate a member's view are held back."""
    if not host.serves_shard(shards.of_owner(request.user_id)):
        return False
    state = host.state
    return not (hold_id_at(state, host.time_ms()) or read_markers.needs_foreign_rows(state, request))


def _simple_send(command: Command) -> Outgoing | None:
    """Returns the message of a send without a request ID, file, scope, payloads or version. Those need a
    stored result or more foreign rows than `sender_rows` attaches."""
    request = command.user_data.send_message
    has_destination = request.message.user_id or request.message.group_id
    if not has_destination or request.message.HasField("media") or request.message.scope_group_id:
        return None
    if request.device_payloads or request.directory_version or request_ids.has_id(command):
        return None
    message = plain.outgoing(request.message)
    message.keep_history, message.copy_to_sender = request.keep_history, request.copy_to_sender
    return message


class Order:
    """The unfinished commands of each user or group, oldest first. Writes that share one keep their order."""

    __slots__ = ("_last", "_prerequisites")

    def __init__(self) -> None:
        self._last: dict[str, Part] = {}
        self._prerequisites: dict[Part, None] = {}

    def has_prerequisites(self) -> bool:
        """Returns whether an unfinished command may write rows that commands of other owners read."""
        return bool(self._prerequisites)

    def append(self, part: Part) -> None:
        """Links a command behind the last one of its owner. One that reads other shards also notes the
        unfinished commands that may write those rows."""
        if (last := self._last.get(part.owner_id)) is not None:
            part.earlier, last.later = last, part
        self._last[part.owner_id] = part
        if part.ended is not None:
            self._prerequisites[part] = None
        elif self._prerequisites and part.stage is Stage.PREPARING:
            part.prerequisites = list(self._prerequisites)

    def remove(self, part: Part) -> None:
        """Unlinks a finished command, and releases those that wait for it. Does nothing if it was not
        appended."""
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


@dataclass(slots=True)  # a frozen one takes four times as long to create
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
