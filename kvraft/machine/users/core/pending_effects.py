"""Pending effects: those that a user's reads include before they are applied (`cells.inbox`).

A backup pauses all channels, but users must still read their own writes. Reads therefore apply the user's
pending effects to a copy in memory. A restore deletes them, so they are not part of a backup's consistent
state.

    04 <first slot of the shard> 09 <user> 00 <from 2> <seq>      the revision of arrival, and the `Effect`
    04 <first slot of the shard> 09 <user> 00 ff <name>           the read marker of a conversation that has
                                                                  only pending effects
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator
from heapq import merge
from itertools import accumulate, groupby
from operator import itemgetter

from sortedcontainers import SortedDict

from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import Effect
from kvraft.machine import features, shards, work
from kvraft.machine.keys import prefix_end
from kvraft.machine.plain import Delivery, Posted, posted
from kvraft.machine.space import KvSpace
from kvraft.machine.users.core import effects, keys, outbox
from kvraft.machine.users.core.space import Touched, UserSpace
from kvraft.storage.interfaces import StateReader

APPLIED_AT_ONCE_MAX = 1_000
"""Pending effects of up to 4 KiB that a read applies without waiting. Its time grows with their number."""
_VISIBLE = ("keep_for_sender", "change", "joined", "backfill", "left")
_MARKERS = b"\xff"
_DECODING_WORK = 4
"""The cost of decoding a pending effect and its message."""


def _shard_prefix(shard: int) -> bytes:
    return shards.OWNERS + shards.first_slot(shard) + bytes((keys.RowKind.PENDING_EFFECT,))


def _prefix(user_id: str) -> bytes:
    return _shard_prefix(shard_of(user_id)) + user_id.encode() + b"\0"


def _key(user_id: str, entry: Delivery) -> bytes:
    return _prefix(user_id) + entry.source.to_bytes(2) + entry.seq.to_bytes(8)


def marker_key(user_id: str, name: bytes) -> bytes:
    """Returns the key of a read marker that waits for its conversation."""
    return _prefix(user_id) + _MARKERS + name


def is_visible(effect: Posted) -> bool:
    """Returns whether an effect changes its owners' history or list of groups."""
    is_queued = effect.kind in ("enqueue", "channel_post")
    return effect.kind in _VISIBLE or (is_queued and effect.body.log_number > 0)


def order_of(effect: Effect) -> Effect.Enqueue:
    """Returns the `enqueue` or `channel_post` field of an effect, whichever is set."""
    return effect.channel_post if effect.HasField("channel_post") else effect.enqueue


def add(space: UserSpace, entry: Delivery, effect: Effect) -> None:
    """Stores a pending effect of an entry for each owner of `effect`. Each owner has a row, so that a read
    finds its user's effects with one scan."""
    own = Effect()
    own.CopyFrom(effect)
    for at, user_id in enumerate(effect.owner_ids):
        own.owner_ids[:], own.incarnations[:] = [user_id], effect.incarnations[at : at + 1]
        row = space.revision.to_bytes(8) + own.SerializeToString(deterministic=True)
        space.put(_key(user_id, entry), row, None)


def take(space: UserSpace, entry: Delivery) -> Iterator[tuple[int, Effect]]:
    """Deletes the pending effects of an entry, and yields them with their revisions of arrival."""
    for user_id in entry.effect.owner_ids:
        if (row := space.get(_key(user_id, entry))) is not None:
            space.delete(_key(user_id, entry), row)
            yield _decode(row)


def take_before(space: UserSpace, entry: Delivery) -> list[tuple[int, Effect]]:
    """Like `take`, for all earlier entries of the same channel, in their order. Their source has lost them in
    a restore, so they will never be delivered."""
    prefix, source, found = _shard_prefix(entry.destination), entry.source.to_bytes(2), []
    for row_key, row in list(space.state.scan(prefix, prefix_end(prefix))):
        position = row_key[len(prefix) :].partition(b"\0")[2]
        if position.startswith(source) and int.from_bytes(position[2:]) < entry.seq:
            space.delete(row_key, row)
            found.append((position, row))
    return [_decode(row) for _, row in sorted(found)]


def _decode(row: bytes) -> tuple[int, Effect]:
    return int.from_bytes(row[:8]), Effect.FromString(row[8:])


def remove_all(space: UserSpace, owner: effects.Owner) -> None:
    """Deletes the pending effects and markers of a user or a shard."""
    prefix = _shard_prefix(owner) if isinstance(owner, int) else _prefix(owner)
    for row in list(space.state.scan(prefix, prefix_end(prefix))) if space.shards else ():
        space.delete(*row)


def of_user(state: StateReader, user_id: str) -> list[tuple[int, Effect]]:
    """Returns a user's pending effects and their revisions of arrival, in that order."""
    if state.get(shards.TABLE) is None:
        return []
    rows = sorted(row for _, row in state.scan(_prefix(user_id), _prefix(user_id) + _MARKERS))
    return list(map(_decode, rows))


def may_exist(space: UserSpace, user_id: str, source_id: str) -> bool:
    """Returns whether a user may have pending effects from the shard of an owner."""
    return space.shards is not None and outbox.has_received(
        space.state, shards.of_owner(source_id), shards.of_owner(user_id)
    )


def are_expected(state: StateReader, user_id: str, source_id: str) -> bool:
    """Like `may_exist`, for a user who may be in another cell."""
    is_sharded = state.get(shards.TABLE) is not None
    return is_sharded and outbox.has_received(state, shard_of(source_id), shard_of(user_id))


def first_in_transit(state: StateReader, user_id: str, source_id: str) -> int:
    """Returns the revision of the first unapplied effect from an owner's shard to a user's, or 0."""
    if state.get(shards.TABLE) is None:
        return 0
    channel = shard_of(source_id), shard_of(user_id)
    applied = (state.get(outbox.inbox_key(*channel)) or b"")[: outbox.APPLIED_BYTES]
    return outbox.next_revision(state, *channel, int.from_bytes(applied))


def of_channel(space: UserSpace, user_id: str, source_id: str) -> Iterator[tuple[int, Effect]]:
    """Like `of_user`, for a command: yields those from the shard of one owner, and counts the work."""
    if may_exist(space, user_id, source_id):
        prefix = _prefix(user_id) + shard_of(source_id).to_bytes(2)
        for _, row in space.state.scan(prefix, prefix_end(prefix)):
            space.looked_at += _DECODING_WORK + work.of_row(row)
            yield _decode(row)


def keys_of_channel(space: UserSpace, user_id: str, source_id: str) -> list[bytes]:
    """Returns the keys of the pending effects that `of_channel` yields."""
    prefix = _prefix(user_id) + shard_of(source_id).to_bytes(2)
    return [row_key for row_key, _ in space.state.scan(prefix, prefix_end(prefix))] if space.shards else []


def find(space: UserSpace, row_key: bytes) -> Effect:
    """Returns a pending effect that exists, and counts the work."""
    row = space.get(row_key)
    assert row is not None, f"pending effect {row_key.hex()} is missing"
    space.looked_at += _DECODING_WORK + work.of_row(row)
    return _decode(row)[1]


def replace(space: UserSpace, row_key: bytes, effect: Effect | None) -> None:
    """Changes what a pending effect's entry will do for its user. With None, it will do nothing."""
    row = space.get(row_key) or b""
    if effect is None:
        space.delete(row_key, row)
    else:
        space.put(row_key, row[:8] + effect.SerializeToString(deterministic=True), row)


def are_many(state: StateReader, user_id: str) -> bool:
    """Returns whether applying a user's pending effects would stall the node."""
    if state.get(shards.TABLE) is None:
        return False
    rows = state.scan(_prefix(user_id), _prefix(user_id) + _MARKERS)
    return any(total > APPLIED_AT_ONCE_MAX for total in accumulate(work.of_row(row) for _, row in rows))


def including(state: StateReader, user_id: str, clock_ms: int = 0) -> StateReader:
    """Returns the state as it will be once a user's pending effects are applied. Messages that have
    disappeared by `clock_ms` are omitted."""
    found = of_user(state, user_id)
    if not found:
        return state
    copy = _Overlay(state)
    for revision, effect in found:
        _apply(copy, revision, effect, features.LATEST, clock_ms)
    return copy


def applied(space: UserSpace, found: Iterable[tuple[int, Effect]]) -> Generator[int, None, StateReader]:
    """Like `including`, for a command: applies these effects at its level, in steps, and counts the work."""
    copy = _Overlay(space.state)
    for revision, effect in found:
        space.looked_at += _apply(copy, revision, effect, space.level, space.clock_ms)
        yield 0
    return copy


def _apply(copy: _Overlay, revision: int, effect: Effect, level: int, clock_ms: int) -> int:
    """Applies a pending effect to the overlay through its usual handler, and discards the notifications.
    Returns the work."""
    space = UserSpace(KvSpace(copy, revision), max(clock_ms, effect.clock_ms), Touched(), level)
    space.shards, space.is_pending = copy.get(shards.TABLE), True
    for _ in effects.receive(space, posted(effect), revision):
        pass
    return _DECODING_WORK + space.work


class _Overlay:
    """A `StateTransaction` that keeps its writes in memory."""

    def __init__(self, state: StateReader) -> None:
        self._state = state
        self._written: SortedDict[bytes, bytes | None] = SortedDict()

    def get(self, key: bytes) -> bytes | None:
        row: bytes | None = self._written[key] if key in self._written else self._state.get(key)
        return row

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        written = self._written
        above = ((key, written[key]) for key in written.irange(start, end, (True, False), reverse))
        rows = merge(above, self._state.scan(start, end, reverse=reverse), key=itemgetter(0), reverse=reverse)
        # `merge` is stable, so the overlay's version of a key comes first. None marks a deletion.
        for key, versions in groupby(rows, key=itemgetter(0)):
            if (row := next(versions)[1]) is not None:
                yield key, row

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:  # noqa: ARG002
        self._written[key] = value

    def delete(self, key: bytes, previous: bytes) -> None:  # noqa: ARG002
        self._written[key] = None
