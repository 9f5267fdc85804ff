"""The steps of a script. They refer to messages by name, never by revision or sequence number."""

from __future__ import annotations

from dataclasses import MISSING, dataclass, fields

DEVICES = ("phone", "web")
GROUP_NAMES = ("team", "club")
CELLS, SHARDS_PER_CELL = 3, 4
"""Cell N starts with the shards from 4 N. The first of them has only background traffic."""
QUEUE_BYTES, LARGE_BYTES = 100_000, 60_000
"""A queue has room for one large message, and for all others of a run."""
PERIOD_S = 3_600
"""By how much `Elapse` advances the clocks. The other steps of a run together take far less."""


def is_group(name: str) -> bool:
    return name.startswith(GROUP_NAMES)


@dataclass(frozen=True)
class Step:
    """Is printed without the fields that have their default."""

    def __str__(self) -> str:
        values = ((each, getattr(self, each.name)) for each in fields(self))
        shown = (
            repr(value) if each.default is MISSING else f"{each.name}={value!r}"
            for each, value in values
            if value != each.default
        )
        return f"{type(self).__name__}({', '.join(shown)})"


@dataclass(frozen=True)
class Write(Step):
    """A call. `user` is its author, or empty for the application."""

    user: str


@dataclass(frozen=True)
class Register(Write):
    device: str


@dataclass(frozen=True)
class RemoveDevice(Write):
    device: str


@dataclass(frozen=True)
class Erase(Write):
    pass


@dataclass(frozen=True)
class Block(Write):
    other: str
    scope: int
    """0 unblocks."""


@dataclass(frozen=True)
class SetRetention(Write):
    count: int


@dataclass(frozen=True)
class Upload(Write):
    file: str


@dataclass(frozen=True)
class Acknowledge(Write):
    device: str
    names: tuple[str, ...]


@dataclass(frozen=True)
class InConversation(Write):
    """`to` is a user or a group."""

    device: str
    to: str
    message: str


@dataclass(frozen=True)
class Send(InConversation):
    history: bool = False
    copy: bool = False
    receipt: bool = False
    large: bool = False
    file: str = ""
    answers: str = ""
    """The message of the previous step. This one is sent as soon as that one is in the device's queue."""
    due_s: int = 0
    """The `deliver_time` of a scheduled message, from the start of the run."""
    reply_to: str = ""
    silent: bool = False
    scope: str = ""
    system: bool = False

    @property
    def judged_as(self) -> tuple[str, str]:
        """The sender and destination to which blocks apply."""
        return "" if self.system else self.user, self.scope or self.to


@dataclass(frozen=True)
class Change(InConversation):
    payload: str | None
    """None deletes the message."""


@dataclass(frozen=True)
class React(InConversation):
    value: str
    """Empty removes the reaction."""


@dataclass(frozen=True)
class MarkRead(InConversation):
    private: bool = False


@dataclass(frozen=True)
class CreateGroup(Write):
    to: str
    members: tuple[str, ...]
    events: bool = False
    retention: int = 0


@dataclass(frozen=True)
class ImportGroup(Write):
    """The first member is the owner."""

    to: str
    members: tuple[str, ...]


@dataclass(frozen=True)
class Import(Write):
    """Imports into a group, or into the conversation of `to` with `peer`. A message's number is its time."""

    to: str
    peer: str
    messages: tuple[Send, ...]
    reactions: tuple[tuple[str, str, str], ...] = ()
    """The message, user and value of each."""
    read: tuple[tuple[str, str], ...] = ()
    """Users, each with the last message that they have read."""


@dataclass(frozen=True)
class DeleteGroup(Write):
    to: str


@dataclass(frozen=True)
class AddMember(Write):
    to: str
    member: str


@dataclass(frozen=True)
class RemoveMember(Write):
    to: str
    member: str


@dataclass(frozen=True)
class AwaitDepartures(Step):
    """Waits until a group has removed its erased members, which fixes the position of their events."""

    group: str


@dataclass(frozen=True)
class Drain(Step):
    """Ends a hold, waits until no effect is in flight, and checks every user."""


@dataclass(frozen=True)
class Elapse(Drain):
    """Follows a `Drain`. Advances all clocks by `PERIOD_S` first, so that scheduled messages become due."""


@dataclass(frozen=True)
class Fault(Step):
    """Has no effect on an unsharded cluster."""


@dataclass(frozen=True)
class Stall(Fault):
    """Replaces the set of stalled channels: pairs of users or groups, and pairs of cells."""

    channels: tuple[tuple[str, str], ...] = ()
    cells: tuple[tuple[int, int], ...] = ()


@dataclass(frozen=True)
class Hold(Fault):
    """Holds all cells, as a backup does, until the next `Drain`."""


@dataclass(frozen=True)
class Move(Fault):
    """Starts to move the shard of a user or group by `distance` cells."""

    owner: str
    distance: int


@dataclass(frozen=True)
class ChangeLeader(Fault):
    """Strikes during the next call."""

    cell: int
