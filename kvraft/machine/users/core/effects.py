"""Cross-owner effects: what a command does to users and groups other than its owner.

Each kind of effect has one handler. For an owner in the same cell, it runs as part of the command. For any
other, the effect waits in the `outbox` and the handler runs in that owner's cell. It cannot fail, and does
nothing for an owner who no longer exists.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, TypeVar

from kvraft.api.shards import shard_of
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import shards
from kvraft.machine.plain import Outgoing, outgoing
from kvraft.machine.users.core import outbox
from kvraft.machine.users.core.space import UserSpace
from kvraft.v1 import message_pb2

Owner = str | int
"""The ID of a user or group, or a shard for rows that have neither."""
HOME = shards.HOME


class Effect:
    """An effect in memory. `kind` names a field of `cell_pb2.Effect`, and `body` is its value."""

    __slots__ = ("body", "clock_ms", "is_delayed", "is_optional", "kind", "message", "prepared", "revision")

    def __init__(self, space: UserSpace, kind: str, body: Any, message: Outgoing | None = None) -> None:
        self.kind, self.body = kind, body
        self.message: Any = message
        self.revision, self.clock_ms = space.revision, space.clock_ms
        """Those of the command that caused it."""
        self.is_delayed = False
        """Whether it came through the outbox."""
        self.is_optional = False
        """Whether it is dropped if its channel is full."""
        self.prepared: Any = None
        """What the command has already read for the local owners. It is never encoded."""


Handler = Callable[[UserSpace, Any, Effect], Iterable[int] | None]
"""Receives the IDs of the owners. It may work in steps (`registry.Steps`)."""
HandlerT = TypeVar("HandlerT", bound=Handler)

_HANDLERS: dict[str, Handler] = {}
_ALWAYS_POSTED: set[str] = set()


def handler(kind: str, *, always_posted: bool = False) -> Callable[[HandlerT], HandlerT]:
    """Declares the handler of a kind of effect. One that is `always_posted` exists only between cells."""

    def declare(function: HandlerT) -> HandlerT:
        assert kind not in _HANDLERS, f"{kind} is declared twice"
        _HANDLERS[kind] = function
        if always_posted:
            _ALWAYS_POSTED.add(kind)
        return function

    return declare


class Route:
    """The way from a command's owner to other owners. It is valid until the command posts an effect."""

    __slots__ = ("_remote", "_source", "_space", "local")

    def __init__(
        self, space: UserSpace, source_id: str, owners: Sequence[Owner], allows_local: bool = True
    ) -> None:
        self._space = space
        self._remote: dict[int, list[Owner]] = {}
        self.local: Sequence[Any] = owners if allows_local else ()
        """The owners whose rows the command can read and change."""
        if space.shards is None:
            return
        self._source, local = shard_of(source_id), []
        for owner in owners:
            shard = owner if isinstance(owner, int) else shard_of(owner)
            if allows_local and shard not in self._remote and outbox.is_direct(space, self._source, shard):
                local.append(owner)
            else:
                self._remote.setdefault(shard, []).append(owner)
        self.local = local

    def remote_count(self) -> int:
        """Returns the number of owners that are not local."""
        return sum(map(len, self._remote.values()))

    def is_full(self) -> bool:
        """Returns whether a channel is at its limit. A command that can be refused checks this first."""
        return any(outbox.is_full(self._space.state, self._source, shard) for shard in self._remote)

    def send(self, effect: Effect) -> Iterable[int]:
        """Like `send`, but returns the handler's steps, which the caller must run."""
        if self._remote and not (effect.is_optional and self.is_full()):
            outbox.post(self._space, self._source, self._remote, _encode(effect))
        return (self.local and _HANDLERS[effect.kind](self._space, self.local, effect)) or ()


def send(space: UserSpace, source_id: str, owners: Sequence[Owner], effect: Effect) -> None:
    """Applies an effect of the owner `source_id` to other owners, now or through the outbox."""
    for _ in Route(space, source_id, owners, effect.kind not in _ALWAYS_POSTED).send(effect):
        pass


def _encode(effect: Effect) -> cell_pb2.Effect:
    fields = {effect.kind: effect.body, "message": effect.message and effect.message.encoded}
    return cell_pb2.Effect(revision=effect.revision, clock_ms=effect.clock_ms, **fields)


def receive(space: UserSpace, posted: cell_pb2.Effect) -> Iterator[int]:
    """Applies an effect from another shard's outbox, in steps."""
    kind = posted.WhichOneof("effect") or ""
    message = outgoing(message_pb2.Message.FromString(posted.message)) if posted.message else None
    effect = Effect(space, kind, getattr(posted, kind), message)
    effect.revision, effect.clock_ms, effect.is_delayed = posted.revision, posted.clock_ms, True
    yield from _HANDLERS[kind](space, posted.owner_ids, effect) or ()
