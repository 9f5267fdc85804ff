"""The cross-shard outbox: effects that wait for another shard.

There is one channel for each ordered pair of shards. Both ends lie in the shards' own rows, so a move needs
no renegotiation. F is the first slot of the source shard.

    04 <F> 05 <to 2>            a `Channel`
    04 <F> 05 <to 2> <seq>      an `Effect`
    04 <F> 05 ffff <id>         a message that several effects share; behind it, r: how many do

An effect on a shard of the same cell is applied at once, as in an unsharded cluster, unless its channel holds
entries: it must not overtake them.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from kvraft.api.limits import OUTBOX_BYTES_MAX, OUTBOX_ENTRIES_MAX
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import Effect, OutboxEntry
from kvraft.machine import shards
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.space import UserSpace
from kvraft.storage.interfaces import StateReader

KIND = b"\x05"
ENTRIES_MAX, BYTES_MAX = OUTBOX_ENTRIES_MAX, OUTBOX_BYTES_MAX
_BODIES = 0xFFFF
_CHANNEL_KEY_BYTES = 6
_CHANNEL = struct.Struct(">QQQ")
_CONFIRMED_AT_ONCE_MAX = 2_000

Remote = Mapping[int, Sequence[str]]
"""Owners by their shard."""


class Channel(NamedTuple):
    """The entries after `confirmed` through `last` are stored."""

    last: int = 0
    confirmed: int = 0
    size_bytes: int = 0


def _key(source: int, destination: int) -> bytes:
    return shards.OWNERS + shards.first_slot(source) + KIND + destination.to_bytes(2)


def _index_key(source: int, destination: int) -> bytes:
    return shards.CHANNELS + destination.to_bytes(2) + source.to_bytes(2)


def index_key_of(row_key: bytes, row: bytes) -> bytes | None:
    """Returns the index row that a row of this kind needs, if any."""
    if len(row_key) != _CHANNEL_KEY_BYTES:
        return None
    channel, source = Channel(*_CHANNEL.unpack(row)), shards.of_row(row_key) or 0
    return _index_key(source, int.from_bytes(row_key[-2:])) if channel.last > channel.confirmed else None


def find(state: StateReader, source: int, destination: int) -> Channel:
    """Returns the state of a channel."""
    row = state.get(_key(source, destination))
    return Channel() if row is None else Channel(*_CHANNEL.unpack(row))


def _is_direct(space: UserSpace, source: int, destination: int) -> bool:
    assert space.shards is not None
    if source == destination:
        return True
    return space.shards[destination] in shards.SERVED and space.get(_index_key(source, destination)) is None


def is_local(space: UserSpace, source_id: str, owner_id: str) -> bool:
    """Returns whether a command of one owner can change another at once."""
    return space.shards is None or _is_direct(space, shard_of(source_id), shard_of(owner_id))


def is_local_shard(space: UserSpace, source_id: str, shard: int) -> bool:
    """Like `is_local`, for the rows of a shard."""
    return space.shards is None or _is_direct(space, shard_of(source_id), shard)


def is_home(space: UserSpace, source_id: str) -> bool:
    """Returns whether a command of an owner can change the rows of cell 0 at once."""
    return is_local_shard(space, source_id, shards.HOME)


def split(space: UserSpace, source_id: str, owner_ids: Iterable[str]) -> tuple[list[str], Remote]:
    """Returns the owners that are local, and the others."""
    if space.shards is None:
        return list(owner_ids), {}
    source, local = shard_of(source_id), []
    remote: dict[int, list[str]] = {}
    for owner_id in owner_ids:
        destination = shard_of(owner_id)
        if destination not in remote and _is_direct(space, source, destination):
            local.append(owner_id)
        else:
            remote.setdefault(destination, []).append(owner_id)
    return local, remote


def to(owner_id: str) -> Remote:
    """Addresses one owner."""
    return {shard_of(owner_id): [owner_id]}


TO_HOME: Remote = {shards.HOME: ()}


def is_full(space: UserSpace, source_id: str, remote: Remote) -> bool:
    """Returns whether one of these channels is at its limit. The limit is for the caller to enforce."""
    channels = (find(space.state, shard_of(source_id), destination) for destination in remote)
    return any(each.last - each.confirmed >= ENTRIES_MAX or each.size_bytes >= BYTES_MAX for each in channels)


def post(space: UserSpace, source_id: str, remote: Remote, effect: Effect) -> None:
    """Appends an effect to the channel of each shard. It takes ownership of `effect`."""
    if not remote:
        return
    space.touched.cells = True
    source, message_bytes = shard_of(source_id), len(effect.message)
    effect.revision, effect.clock_ms = effect.revision or space.revision, space.clock_ms
    if len(remote) > 1 and message_bytes:
        effect.body_id = _add_body(space, source, effect.message, len(remote))
        effect.message = b""
    for destination, owner_ids in remote.items():
        effect.owner_ids[:] = owner_ids
        row, key = effect.SerializeToString(deterministic=True), _key(source, destination)
        last, confirmed, size_bytes = find(space.state, source, destination)
        space.put(key + (last + 1).to_bytes(8), row, None)
        size_bytes += len(row) + (message_bytes if effect.body_id else 0)
        space.put(key, _CHANNEL.pack(last + 1, confirmed, size_bytes), space.get(key))
        if last == confirmed:
            space.put(_index_key(source, destination), b"", None)


def _body_key(source: int, body_id: int) -> bytes:
    return _key(source, _BODIES) + body_id.to_bytes(8)


def _add_body(space: UserSpace, source: int, message: bytes, references: int) -> int:
    bodies = _key(source, _BODIES)
    last = next(space.state.scan(bodies, prefix_end(bodies), reverse=True), None)
    body_id = 1 if last is None else int.from_bytes(last[0][len(bodies) :][:8]) + 1
    space.put(_body_key(source, body_id), message, None)
    space.put(_body_key(source, body_id) + b"r", references.to_bytes(4), None)
    return body_id


def _release_body(space: UserSpace, key: bytes) -> int:
    """Returns the size of the body."""
    body, count = space.get(key), space.get(key + b"r")
    assert body is not None, f"outbox body {key.hex()} is missing"
    assert count is not None, f"outbox body {key.hex()} has no reference count"
    if (references := int.from_bytes(count)) > 1:
        space.put(key + b"r", (references - 1).to_bytes(4), count)
    else:
        space.delete(key, body)
        space.delete(key + b"r", count)
    return len(body)


def confirm(space: UserSpace, source: int, destination: int, through: int) -> int:
    """Deletes entries that the destination has applied. Returns when the first was posted, or 0."""
    key = _key(source, destination)
    last, confirmed, size_bytes = find(space.state, source, destination)
    through = min(through, last, confirmed + _CONFIRMED_AT_ONCE_MAX)
    if through <= confirmed:
        return 0
    posted_ms = 0
    for seq in range(confirmed + 1, through + 1):
        row = space.get(key + seq.to_bytes(8))
        assert row is not None, f"entry {seq} of channel {source} to {destination} is missing"
        space.delete(key + seq.to_bytes(8), row)
        size_bytes -= len(row)
        effect = Effect.FromString(row)
        posted_ms = posted_ms or effect.clock_ms
        if effect.body_id:
            size_bytes -= _release_body(space, _body_key(source, effect.body_id))
    space.put(key, _CHANNEL.pack(last, through, size_bytes), space.get(key))
    if through == last:
        space.delete(_index_key(source, destination), b"")
    return posted_ms


def waiting(state: StateReader, destinations: range = range(shards.HOME + 1)) -> Iterator[tuple[int, int]]:
    """Yields the source and destination of each served channel that holds entries."""
    start, end = (shards.CHANNELS + each.to_bytes(2) for each in (destinations.start, destinations.stop))
    for row_key, _ in shards.served(state).scan(start, end):
        yield int.from_bytes(row_key[-2:]), int.from_bytes(row_key[-4:-2])


def oldest_ms(state: StateReader, channels_max: int) -> int | None:
    """Returns when the oldest waiting entry was posted, looking at a bounded number of channels."""
    firsts = (entry for each in islice(waiting(state), channels_max) for entry in entries(state, *each, 1))
    return min((entry.effect.clock_ms for entry in firsts), default=None)


def entries(state: StateReader, source: int, destination: int, count: int) -> Iterator[OutboxEntry]:
    """Yields the first entries of a channel, with their messages."""
    last, confirmed, _ = find(state, source, destination)
    for seq in islice(range(confirmed + 1, last + 1), count):
        entry = OutboxEntry(source=source, destination=destination, seq=seq)
        entry.effect.ParseFromString(state.get(_key(source, destination) + seq.to_bytes(8)) or b"")
        if entry.effect.body_id:
            entry.effect.message = state.get(_body_key(source, entry.effect.body_id)) or b""
            entry.effect.body_id = 0
        yield entry
