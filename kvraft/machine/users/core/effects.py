"""Cross-owner effects: what a command does to users and groups other than its owner.

Each kind of effect has one handler. For an owner in the same cell, it runs as part of the command. For any
other, the effect waits in the `outbox` and the handler runs in that owner's cell. It cannot fail, and does
nothing for an owner who has been erased, even if the ID has a new owner.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from copy import copy
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from kvraft.api.protowire import Writer
from kvraft.machine import features, fields, plain, shards
from kvraft.machine.plain import Outgoing, Posted
from kvraft.machine.users.core import calendar_time, outbox, user_incarnations
from kvraft.machine.users.core.space import UserSpace
from kvraft.v1.message_pb2 import Message

Owner = str | int
"""The ID of a user or group, or a shard for rows that have neither."""
HOME = shards.HOME


class Effect:
    """An effect in memory. `kind` names a field of `cell_pb2.Effect`, and `body` is its value, in the
    typed form of `plain` if it has one."""

    __slots__ = (
        "arrival_revision",
        "body",
        "clock_ms",
        "erased_ids",
        "has_copy",
        "is_delayed",
        "is_optional",
        "kind",
        "knows_owners",
        "message",
        "prepared",
        "revision",
    )

    def __init__(self, space: UserSpace, kind: str, body: Any, message: Outgoing | None = None) -> None:
        self.kind, self.body = kind, body
        self.message: Any = message
        self.revision, self.clock_ms = space.revision, space.clock_ms
        """Those of the command that caused it."""
        self.arrival_revision = self.revision
        """The revision at which its owners first saw it."""
        self.knows_owners = False
        """Whether the command has read the owners' `user_incarnations.key`."""
        self.erased_ids: Sequence[str] = ()
        """The owners who were erased while it waited. The handler does not get them."""
        self.has_copy = False
        """`cell_pb2.Effect.has_copy`. Only an effect that is posted may have it."""
        self.is_delayed = False
        """Whether it came through the outbox."""
        self.is_optional = False
        """Whether it is dropped if its channel is full."""
        self.prepared: Any = None
        """What the command has already read for the local owners. It is never encoded."""


Handler = Callable[[UserSpace, Any, Effect], Iterable[int] | None]
"""Receives the IDs of the owners. It may work in steps (`registry.Steps`)."""
HandlerT = TypeVar("HandlerT", bound=Handler)

Condition = Callable[[Posted], bool] | bool


@dataclass
class _Kind:
    handler: Handler
    for_users: Condition
    early: Condition
    always_posted: bool


_KINDS: dict[str, _Kind] = {}


def _kind(name: str) -> _Kind:
    """Returns a declaration with its static type, so that compiled callers read its fields directly."""
    return _KINDS[name]


def handler(
    kind: str, *, for_users: Condition = False, early: Condition = False, always_posted: bool = False
) -> Callable[[HandlerT], HandlerT]:
    """Declares the handler of a kind of effect.

    `for_users`: the owners are users, whose incarnation is checked. `early`: it may take effect while a
    backup pauses its channel, because a backup that has the effect without its command is still valid.
    `always_posted`: `send` posts it even within a cell."""

    def declare(function: HandlerT) -> HandlerT:
        assert kind not in _KINDS, f"{kind} is declared twice"
        _KINDS[kind] = _Kind(function, for_users, early, always_posted)
        return function

    return declare


class Route:
    """Splits the owners that an effect is for into local ones and those behind an outbox channel. It is valid
    until the command posts an effect, after which a channel may no longer be empty."""

    __slots__ = ("_remote", "_source", "_space", "local")

    def __init__(
        self, space: UserSpace, source_id: Owner, owners: Sequence[Owner], allows_local: bool = True
    ) -> None:
        self._space = space
        self._remote: dict[int, list[Owner]] = {}
        self.local: Sequence[Any] = owners if allows_local else ()
        """The owners whose rows the command can read and change."""
        if self._space.shards is None:
            return
        self._source, local = source_id if isinstance(source_id, int) else shards.of_owner(source_id), []
        for owner in owners:
            shard = owner if isinstance(owner, int) else shards.of_owner(owner)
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
        for shard in self._remote:  # noqa: SIM110 - compiled functions cannot have generator expressions
            if outbox.is_full(self._space.state, self._source, shard):
                return True
        return False

    def omit(self, owners: Sequence[Owner]) -> None:
        """Removes owners that are not local."""
        omitted = set(owners)
        for shard in list(self._remote):
            self._remote[shard] = [each for each in self._remote[shard] if each not in omitted]
            if not self._remote[shard]:
                del self._remote[shard]

    def send(self, effect: Effect) -> Iterable[int]:
        """Like `send`, but returns the handler's steps, which the caller must run."""
        if self._remote and not (effect.is_optional and self.is_full()):
            _post(self._space, self._source, self._remote, effect)
        return (self.local and _kind(effect.kind).handler(self._space, self.local, effect)) or ()


def send(space: UserSpace, source_id: Owner, owners: Sequence[Owner], effect: Effect) -> None:
    """Applies an effect of the owner `source_id` to other owners, now or through the outbox."""
    route = Route(space, source_id, owners, not _kind(effect.kind).always_posted)
    steps = route.send(effect)
    for _ in steps:
        pass


def _post(space: UserSpace, source: int, remote: dict[int, list[Owner]], effect: Effect) -> None:
    """Encodes a `cell_pb2.Effect` for each destination."""
    message, body = (
        b"" if effect.message is None else effect.message.encoded,
        plain.encoded_body(effect.kind, effect.body),
    )
    # A group message goes to many shards, and is stored once for all their entries.
    body_id = outbox.share_message(space, source, message, len(remote))
    writer = Writer()
    for destination, owners in remote.items():
        owner_ids = [each for each in owners if isinstance(each, str)]
        for owner_id in owner_ids:
            writer.data(fields.Effect_owner_ids, owner_id.encode())
        writer.integer(fields.Effect_revision, effect.revision)
        writer.integer(fields.Effect_clock_ms, effect.clock_ms)
        if message and not body_id:
            writer.data(fields.Effect_message, message)
        writer.integer(fields.Effect_body_id, body_id)
        if effect.knows_owners and space.level >= features.INCARNATIONS:
            incarnations = [user_incarnations.of(space.foreign, each) for each in owner_ids]
            writer.integers(fields.Effect_incarnations, incarnations)
        writer.integer(fields.Effect_has_copy, effect.has_copy)
        writer.fields(body)
        outbox.post(space, source, destination, writer.take(), body_id)


def _holds(condition: Condition, posted: Posted) -> bool:
    return condition if isinstance(condition, bool) else condition(posted)


def may_be_early(posted: Posted) -> bool:
    """Returns whether an effect may overtake a pause of its channel."""
    return _holds(_kind(posted.kind).early, posted)


def receive(space: UserSpace, posted: Posted, arrival_revision: int) -> Iterable[int]:
    """Applies an effect from another shard's outbox. Returns steps, which the caller must run."""
    kind, effect = _kind(posted.kind), Effect(space, posted.kind, posted.body, posted.message)
    effect.revision, effect.clock_ms, effect.is_delayed = posted.revision, posted.clock_ms, True
    effect.arrival_revision, owner_ids = arrival_revision, posted.owner_ids
    effect.has_copy = posted.has_copy
    if _has_deadline(space, posted):
        _postpone_by_lead(space, effect)
    if _holds(kind.for_users, posted):
        effect.erased_ids = [
            each
            for at, each in enumerate(owner_ids)
            if not user_incarnations.is_addressed(space.state, posted, at)
        ]
    remaining = [each for each in owner_ids if each not in effect.erased_ids]
    return kind.handler(space, remaining, effect) or ()


def _has_deadline(space: UserSpace, posted: Posted) -> bool:
    """Returns whether an effect carries a due, expiry or disappear time that `_postpone_by_lead` must
    adjust."""
    if posted.kind == "keep_for_sender":
        return (
            bool(posted.message and posted.message.disappear_ms) and space.level >= features.LEAD_IN_HISTORY
        )
    is_change = posted.kind == "change" and space.level >= features.LEAD_IN_HISTORY
    if is_change or posted.kind in ("enqueue", "channel_post"):
        return bool(posted.body.due_ms or posted.body.expire_ms)
    return False


def _postpone_by_lead(space: UserSpace, effect: Effect) -> None:
    """Keeps a message's deadlines from passing early because this cell's time is ahead of the source's."""
    lead_ms = min(calendar_time.read(space.state).lead_ms, space.clock_ms - effect.clock_ms)
    if lead_ms <= 0:
        return
    if effect.kind != "keep_for_sender":
        # A copy, because the original may be shared, as `plain.KEPT_COPY` is.
        body = effect.body = replace(effect.body) if effect.kind == "enqueue" else copy(effect.body)
        body.due_ms = body.due_ms and body.due_ms + lead_ms
        body.expire_ms = body.expire_ms and body.expire_ms + lead_ms
    if effect.message.disappear_ms:
        message = Message.FromString(effect.message.encoded)
        message.disappear_time.FromMilliseconds(effect.message.disappear_ms + lead_ms)
        effect.message = plain.outgoing(message)
