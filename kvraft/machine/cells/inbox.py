"""Applies the entries of other shards' outboxes, each exactly once and in the order of its channel.

    04 <first slot of the destination> 06 <from 2>      a `Position`

An entry is next if the one that precedes it in its source's outbox is applied. That rule also resumes a
channel after either end was restored: what the source no longer holds will never come.

An *urgent* entry is one that a client waits for. If a backup or an earlier entry keeps it from being applied,
it is *received* instead, and applied later as usual. A received entry either takes effect early, if that
cannot make a backup inconsistent, or becomes a pending effect (`users.core.pending_effects`).
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from dataclasses import dataclass
from itertools import chain

from kvraft.api import binary
from kvraft.api.binary import Layout
from kvraft.api.shards import SHARDS
from kvraft.internal.v1.cell_pb2 import Effect
from kvraft.machine import features, plain, work
from kvraft.machine.cells import erasure_notices, retried_sends, routing
from kvraft.machine.plain import Delivery, Posted
from kvraft.machine.results import DONE, DoneResult, Failed
from kvraft.machine.users.accounts import fanout
from kvraft.machine.users.core import effects, outbox, pending_effects, placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import broadcasts
from kvraft.machine.users.messages import copies, read_markers
from kvraft.storage.interfaces import StateReader

_DEVICES_OF_USER = 2


@dataclass
class Position:
    """How far a channel has come. Without received entries, only `applied` is stored."""

    applied: int
    received: int
    early_revision: int
    early_seq: int
    """The last entry that took effect early. After a restore, its sequence number may be used again, but
    only with a higher revision."""


_POSITION = Layout(Position, ">4Q", True)


def position(state: StateReader, source: int, destination: int) -> Position:
    """Returns the position of a channel."""
    at: Position = _POSITION.decode(state.get(outbox.inbox_key(source, destination)) or b"")
    at.received = max(at.applied, at.received)
    return at


def _store(space: UserSpace, source: int, destination: int, at: Position) -> None:
    """Writes a position. The short form shows `outbox.has_received` that nothing is pending."""
    if max(at.received, at.early_seq) <= at.applied:
        row = binary.numbered(b"", b"", at.applied)
    else:
        row = _POSITION.encode(at).ljust(_POSITION.size, b"\0")
    key = outbox.inbox_key(source, destination)
    space.put(key, row, space.get(key))


def deliver(
    space: UserSpace, entry: Delivery, is_paused: bool
) -> DoneResult | Failed | Generator[int, None, DoneResult]:
    """Applies or receives an entry, or returns the steps that do. Fails if it must be sent again later."""
    at = position(space.state, entry.source, entry.destination)
    names_previous = entry.has_previous_seq and space.level >= features.CELL_RESTORE
    previous = entry.previous_seq if names_previous else max(entry.seq, 1) - 1
    if not is_paused and previous <= at.applied:
        return _accept(space, entry, at, True) if entry.seq > at.applied else DONE
    if entry.is_urgent and space.level >= features.URGENT_DELIVERY and previous <= at.received:
        return _accept(space, entry, at, False) if entry.seq > at.received else DONE
    return routing.MOVING


def _accept(
    space: UserSpace, entry: Delivery, at: Position, is_applied: bool
) -> DoneResult | Generator[int, None, DoneResult]:
    """Applies or receives the next entry, in steps if its effect may reach many queues."""
    effect = entry.effect
    if effect.kind == "change":
        work_ahead = copies.work_ahead(space, effect.owner_ids)
    elif effect.kind == "marker" and effect.message is not None and effect.message.group_id:
        work_ahead = read_markers.receipt_work(space.state, effect.message, effect.body)
    elif effect.kind in ("erased", "keys_changed", "cancellation", "reaction_erasure"):
        work_ahead = work.ENDLESS
    else:
        work_ahead = work.ahead_for_queues(len(effect.owner_ids) * _DEVICES_OF_USER)
    if work_ahead or len(effect.owner_ids) > fanout.BATCH_SIZE:
        return _in_steps(space, entry, at, is_applied, work_ahead)
    for arrival_revision, each in _due(space, entry, at, is_applied):
        for _ in retried_sends.receive(space, entry, each, arrival_revision):
            pass
    return DONE


def _in_steps(
    space: UserSpace, entry: Delivery, at: Position, is_applied: bool, work_ahead: int
) -> Generator[int, None, DoneResult]:
    yield work_ahead
    for arrival_revision, each in _due(space, entry, at, is_applied):
        yield from retried_sends.receive(space, entry, each, arrival_revision)
    return DONE


def _due(space: UserSpace, entry: Delivery, at: Position, is_applied: bool) -> Iterable[tuple[int, Posted]]:
    """Advances the channel, and returns the effects to run now. If a restore has left a gap before the entry,
    the pending effects from that gap come first."""
    due = _advance(space, entry, at, is_applied)
    return (
        chain(_converted(_skip(space, entry, at)), due) if is_applied and entry.seq > at.applied + 1 else due
    )


def _converted(found: Iterable[tuple[int, Effect]]) -> Iterable[tuple[int, Posted]]:
    return ((arrival_revision, plain.posted(each)) for arrival_revision, each in found)


def _skip(space: UserSpace, entry: Delivery, at: Position) -> list[tuple[int, Effect]]:
    """Skips the entries that a restore has lost. Returns those that users have seen as pending effects."""
    if entry.destination != effects.HOME:
        row = placement.restore_row(space.state, entry.destination)
        if placement.is_unrepaired(row) and entry.effect.revision <= row.lost_after:
            row.lost_after = entry.effect.revision - 1  # the source's revisions were behind this cell's
            placement.put_restore_row(space, entry.destination, row)
    has_pending = at.received > at.applied and entry.destination != effects.HOME
    return pending_effects.take_before(space, entry) if has_pending else []


@effects.handler("flush", always_posted=True)
def _flush(_space: UserSpace, _owners: object, _effect: effects.Effect) -> None:
    """Does nothing. Applying its sequence number closes the gap that a restore has left in a channel."""


def _advance(
    space: UserSpace, entry: Delivery, at: Position, is_applied: bool
) -> Iterable[tuple[int, Posted]]:
    """Stores the channel's new position. Returns the due effects, with their revisions of arrival."""
    effect = entry.effect
    # Revisions are a Lamport clock: an effect follows its cause.
    space.advance_to(effect.revision + 1)
    erasure_notices.note_if_overtaken(space, effect.clock_ms)
    applied = entry.seq if is_applied else at.applied
    new = Position(applied, max(at.received, entry.seq), at.early_revision, at.early_seq)
    due = _early(space, entry, effect.sender_copy(), new) if effect.has_copy else []
    is_visible, taken = pending_effects.is_visible(effect), None
    if not is_visible and effects.may_be_early(effect):
        due = _early(space, entry, effect, new)
    elif not is_visible or (is_applied and entry.seq > at.received):
        due += [(space.revision, effect)] if is_applied else []
    elif is_applied:  # what users have seen stands, whomever they have blocked since
        taken = _converted(pending_effects.take(space, entry))
    else:
        lacking = broadcasts.without_repeats(space, effect.parsed())
        pending_effects.add(space, entry, fanout.without_blockers(space, lacking))
    _store(space, entry.source, entry.destination, new)
    space.touched.received[entry.source, entry.destination] = new.received
    return due if taken is None else chain(due, taken)


def _early(space: UserSpace, entry: Delivery, effect: Posted, new: Position) -> list[tuple[int, Posted]]:
    """Returns an effect that may overtake its channel as due, unless it has already run. Records it in the
    new position, so that it does not run again when its entry is applied."""
    is_done = (effect.revision, entry.seq) <= (new.early_revision, new.early_seq)
    if not is_done and new.applied < entry.seq:
        new.early_revision, new.early_seq = effect.revision, entry.seq
    return [] if is_done else [(space.revision, effect)]


def after_restore(space: UserSpace) -> None:
    """Forgets the received entries, which the backup of their source may lack."""
    for shard in range(SHARDS):
        pending_effects.remove_all(space, shard)
        for row_key, row in list(
            space.state.scan(outbox.inbox_key(0, shard), outbox.inbox_key(SHARDS, shard))
        ):
            if len(row) == _POSITION.size:
                source = int.from_bytes(row_key[-2:])
                at = position(space.state, source, shard)
                at.received = 0
                _store(space, source, shard, at)
