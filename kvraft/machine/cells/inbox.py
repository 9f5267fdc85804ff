"""Applies the entries of other shards' outboxes, each exactly once and in the order of its channel.

    04 <first slot of the destination> 06 <from 2>      a `Position`

An entry is next if the one that precedes it in its source's outbox is applied. That rule also resumes a
channel after either end was restored: what the source no longer holds will never come.

An *urgent* entry is one that a client waits for. If a backup or an earlier entry keeps it from being applied,
it is *received* instead, and applied later as usual. A received entry either takes effect early, if that
cannot make a backup inconsistent, or becomes a preview (`users.core.previews`).
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import chain

from kvraft.api.shards import SHARDS
from kvraft.internal.v1.cell_pb2 import Effect, OutboxEntry
from kvraft.machine import features, work
from kvraft.machine.cells import residue, retried_sends, routing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import fanout
from kvraft.machine.users.core import effects, outbox, placement, previews
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.messages import copies
from kvraft.storage.interfaces import StateReader

_DEVICES_OF_USER = 2
_POSITION = struct.Struct(">4Q")


@dataclass
class Position:
    """How far a channel has come. Without received entries, only `applied` is stored."""

    applied: int
    received: int
    early_revision: int
    early_seq: int
    """The last entry that took effect early. After a restore, its sequence number may be used again, but
    only with a higher revision."""


def position(state: StateReader, source: int, destination: int) -> Position:
    """Returns the position of a channel."""
    row = state.get(outbox.inbox_key(source, destination)) or b""
    applied, received, early_revision, early_seq = _POSITION.unpack(row.ljust(_POSITION.size, b"\0"))
    return Position(applied, max(applied, received), early_revision, early_seq)


def _store(space: UserSpace, source: int, destination: int, at: Position) -> None:
    row = _POSITION.pack(at.applied, at.received, at.early_revision, at.early_seq)
    if max(at.received, at.early_seq) <= at.applied:
        row = row[: outbox.APPLIED_BYTES]
    key = outbox.inbox_key(source, destination)
    space.put(key, row, space.get(key))


def deliver(space: UserSpace, entry: OutboxEntry, *, is_paused: bool) -> Iterator[int] | Failed:
    """Returns the steps that apply or receive an entry, or a failure if it must be sent again later."""
    at = position(space.state, entry.source, entry.destination)
    names_previous = entry.HasField("previous_seq") and space.level >= features.CELL_RESTORE
    previous = entry.previous_seq if names_previous else entry.seq - 1
    if not is_paused and previous <= at.applied:
        return _steps(space, entry, at, is_applied=True) if entry.seq > at.applied else iter(())
    if entry.is_urgent and space.level >= features.URGENT_DELIVERY and previous <= at.received:
        return _steps(space, entry, at, is_applied=False) if entry.seq > at.received else iter(())
    return routing.MOVING


def _steps(space: UserSpace, entry: OutboxEntry, at: Position, *, is_applied: bool) -> Iterator[int]:
    effect, queues = entry.effect, len(entry.effect.owner_ids) * _DEVICES_OF_USER
    if effect.HasField("change"):
        yield copies.work_ahead(space, effect.owner_ids)
    else:
        is_unbounded = effect.WhichOneof("effect") in ("erased", "cancellation")
        yield work.ENDLESS if is_unbounded else work.ahead_for_queues(queues)
    due = _advance(space, entry, at, is_applied)
    if is_applied and entry.seq > at.applied + 1:
        due = chain(_skip(space, entry, at), due)
    for arrival_revision, each in due:
        yield from retried_sends.receive(space, entry, each, arrival_revision)


def _skip(space: UserSpace, entry: OutboxEntry, at: Position) -> list[tuple[int, Effect]]:
    """Passes over the entries that a restore has lost. Returns those of which users have seen previews."""
    if entry.destination != effects.HOME:
        row = placement.restore_row(space.state, entry.destination)
        if placement.is_unrepaired(row) and entry.effect.revision <= row.lost_after:
            row.lost_after = entry.effect.revision - 1  # the source's revisions were behind this cell's
            placement.put_restore_row(space, entry.destination, row)
    has_previews = at.received > at.applied and entry.destination != effects.HOME
    return previews.take_before(space, entry) if has_previews else []


@effects.handler("flush", always_posted=True)
def _flush(_space: UserSpace, _owners: object, _effect: effects.Effect) -> None:
    """Its sequence number is all that matters."""


def _advance(
    space: UserSpace, entry: OutboxEntry, at: Position, is_applied: bool
) -> Iterable[tuple[int, Effect]]:
    """Stores the channel's new position. Returns the due effects, with their revisions of arrival."""
    effect = entry.effect
    space.advance_to(effect.revision + 1)
    residue.note_if_overtaken(space, effect.clock_ms)
    applied = entry.seq if is_applied else at.applied
    new = Position(applied, max(at.received, entry.seq), at.early_revision, at.early_seq)
    due: Iterable[tuple[int, Effect]] = [(space.revision, effect)] if is_applied else []
    if previews.is_visible(effect):
        if not is_applied:
            previews.add(space, entry, fanout.without_blockers(space.state, effect))
        elif entry.seq <= at.received:  # what users have seen stands, whomever they have blocked since
            due = previews.take(space, entry)
    elif effects.may_be_early(effect):
        is_done = (effect.revision, entry.seq) <= (at.early_revision, at.early_seq)
        due = [] if is_done else [(space.revision, effect)]
        if not is_done and not is_applied:
            new.early_revision, new.early_seq = effect.revision, entry.seq
    _store(space, entry.source, entry.destination, new)
    space.touched.received[entry.source, entry.destination] = new.received
    return due


def after_restore(space: UserSpace) -> None:
    """Forgets the received entries, which the backup of their source may lack."""
    for shard in range(SHARDS):
        previews.remove_all(space, shard)
        for row_key, row in list(
            space.state.scan(outbox.inbox_key(0, shard), outbox.inbox_key(SHARDS, shard))
        ):
            if len(row) == _POSITION.size:
                source = int.from_bytes(row_key[-2:])
                at = position(space.state, source, shard)
                at.received = 0
                _store(space, source, shard, at)
