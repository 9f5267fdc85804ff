"""The rows that a channel has besides those of a group. A *broadcast* is an effect for all its members, which
`groups.broadcasts` delivers in steps.

    04 <S> 02 <group> 00 a <user>            its admins and owners
    04 <S> 02 <group> 00 f                   a `ChannelRow`, which a deletion removes last
    04 <S> 02 <group> 00 f <number>          the `Effect` of an unfinished broadcast
    04 <S> 02 <group> 00 r <S> <user>        the roster: a `Reader` for each member and former member
    04 <S> 01 <user> 00 a2 <digest 16>       the last broadcast that a user has received, by its channel's ID

The roster is ordered by slot, so a step writes neighboring rows, and posts one outbox entry for each shard.
"""

from __future__ import annotations

import struct
from collections.abc import Generator, Iterable, Iterator
from hashlib import blake2b
from typing import NamedTuple

from kvraft.internal.v1 import cell_pb2
from kvraft.internal.v1.row_pb2 import ChannelRow
from kvraft.machine import plain
from kvraft.machine.keys import BACKGROUND, prefix_end, timer_key
from kvraft.machine.users.core import keys, placement, timers
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader

ADMINS, BROADCASTS, ROSTER = b"a", b"f", b"r"
TIMER = b"f"
NEVER_MS = BACKGROUND - 1
"""The deadline of a busy channel's second timer, which only lists it apart from the due timers."""
RECEIVED = RECEIVED_TIMER = b"\xa2"
SLOT_BYTES = 2
_READER = struct.Struct(">QQQ")
_RECEIVED = struct.Struct(">QQ")
"""The deadline of the row's timer, and the revision of the broadcast."""
_DAY_MS = 86_400_000
_RECEIVED_DAYS = 31
"""Longer than a queue keeps a message by default."""


class Reader(NamedTuple):
    """A row of the roster."""

    join_revision: int = 0
    """0 for a former member."""
    leave_revision: int = 0
    """When the user last left, or 0."""
    next_number: int = 0
    """The broadcasts below this number have reached the user ahead of their turn."""

    @staticmethod
    def decode(row: bytes | None) -> Reader:
        return Reader() if row is None else Reader(*_READER.unpack(row))


def key(group_id: str) -> bytes:
    """Returns the key of a `ChannelRow`."""
    return keys.group_key(group_id) + BROADCASTS


def is_channel(state: StateReader, group_id: str) -> bool:
    """Returns whether an ID is that of a channel, including a deleted one that still has members."""
    return state.get(key(group_id)) is not None


def find(state: StateReader, group_id: str) -> ChannelRow:
    return ChannelRow.FromString(state.get(key(group_id)) or b"")


def put(space: UserSpace, group_id: str, channel: ChannelRow) -> None:
    """Writes a channel's row, with a timer that is due at once if it has broadcasts."""
    due_ms = space.clock_ms if channel.count else 0
    timers.move(space, channel.due_ms, due_ms, TIMER, key(group_id))
    space.write(timer_key(NEVER_MS, TIMER, key(group_id)), b"" if channel.count else None)
    channel.due_ms = due_ms
    space.write(key(group_id), channel.SerializeToString(deterministic=True))


def busy(state: StateReader) -> Iterator[str]:
    """Yields the IDs of this cell's channels that have broadcasts."""
    return map(keys.owner_of_row, timers.rows_at(state, NEVER_MS))


def admin_key(group_id: str, user_id: str = "") -> bytes:
    return keys.group_key(group_id) + ADMINS + user_id.encode()


def admin_ids(state: StateReader, group_id: str) -> Iterator[str]:
    prefix = admin_key(group_id)
    return (keys.last_part(row_key, prefix) for row_key, _ in state.scan(prefix, prefix_end(prefix)))


def roster_prefix(group_id: str) -> bytes:
    return keys.group_key(group_id) + ROSTER


def position_of(user_id: str) -> bytes:
    """Returns what follows the prefix in the key of a user's `Reader`."""
    return keys.slot_of_row(keys.user_key(user_id)).to_bytes(SLOT_BYTES) + user_id.encode()


def reader_key(group_id: str, user_id: str) -> bytes:
    return roster_prefix(group_id) + position_of(user_id)


def reader(state: StateReader, group_id: str, user_id: str) -> Reader:
    return Reader.decode(state.get(reader_key(group_id, user_id)))


def update_reader(space: UserSpace, group_id: str, user_id: str, **fields: int) -> None:
    """Sets fields of a user's `Reader`, which may be new."""
    changed = reader(space.state, group_id, user_id)._replace(**fields)
    space.write(reader_key(group_id, user_id), _READER.pack(*changed))


def broadcast_key(group_id: str, number: int) -> bytes:
    return key(group_id) + number.to_bytes(8)


def broadcasts(state: StateReader, group_id: str, first: int = 0) -> Iterator[tuple[int, cell_pb2.Effect]]:
    """Yields the unfinished broadcasts from a number on, with their numbers."""
    for row_key, row in state.scan(broadcast_key(group_id, first), prefix_end(key(group_id))):
        yield keys.seq_of_row(row_key), cell_pb2.Effect.FromString(row)


def add_broadcast(space: UserSpace, group_id: str, effect: Effect) -> None:
    """Appends a broadcast. A notice of a change replaces one that is last and has not begun, so that notices
    cannot pile up."""
    channel = find(space.state, group_id)
    if effect.kind == "group_changed" and channel.count and (channel.count > 1 or not channel.position):
        number, last = next(broadcasts(space.state, group_id, channel.next_number - 1))
        if last.group_changed:
            space.write(broadcast_key(group_id, number), None)
            channel.count -= 1
    stored = cell_pb2.Effect.FromString(plain.encoded_body(effect.kind, effect.body))
    stored.revision, stored.clock_ms = effect.revision, effect.clock_ms
    stored.message = b"" if effect.message is None else effect.message.encoded
    space.put(
        broadcast_key(group_id, channel.next_number), stored.SerializeToString(deterministic=True), None
    )
    channel.next_number += 1
    channel.count += 1
    put(space, group_id, channel)
    space.touched.cells = True  # the leader begins at once


def note_received(
    space: UserSpace, user_ids: Iterable[str], effect: Effect
) -> Generator[int, None, list[str]]:
    """Records that users receive a broadcast, in steps. Returns those who have not had it before.

    A channel whose cell is restored alone loses its progress, and repeats the unfinished broadcasts."""
    if not placement.is_sharded(space):
        return list(user_ids)
    due_ms = timers.in_background((space.clock_ms // _DAY_MS + _RECEIVED_DAYS) * _DAY_MS)
    digest, lacking = blake2b(effect.message.group_id.encode(), digest_size=16).digest(), []
    for user_id in user_ids:
        row_key = keys.user_key(user_id) + RECEIVED + digest
        previous = space.get(row_key)
        before_ms, revision = _RECEIVED.unpack(previous) if previous else (0, 0)
        if revision < effect.revision and space.get(keys.user_key(user_id)) is not None:
            space.put(row_key, _RECEIVED.pack(due_ms, effect.revision), previous)
            timers.move(space, before_ms, due_ms, RECEIVED_TIMER, row_key)
            lacking.append(user_id)
        yield 0
    return lacking


def received_deadline(row: bytes) -> int:
    due_ms: int = _RECEIVED.unpack(row)[0]
    return due_ms
