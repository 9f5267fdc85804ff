"""The cross-shard outbox: effects that wait for another shard.

There is one channel for each ordered pair of shards. Both ends lie in the shards' own rows, so a move needs
no renegotiation. F is the first slot of the source shard.

    04 <F> 05 <to 2>            a `Channel`
    04 <F> 05 <to 2> <seq>      an `Effect`
    04 <F> 05 fffe              after a restore, the `Channel` with which a new channel begins
    04 <F> 05 ffff <id>         a message that several effects share; behind it, r: how many do

An effect on a shard of the same cell is applied at once, as in an unsharded cluster, unless its channel holds
entries: it must not overtake them.

After a restore, a shard's channels continue above every number that it may have used (`renumber`). An entry
therefore names the one before it, unless that is the preceding number.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from kvraft.api import binary
from kvraft.api.binary import Layout
from kvraft.api.limits import OUTBOX_BYTES_MAX, OUTBOX_ENTRIES_MAX
from kvraft.api.protowire import Reader
from kvraft.internal.v1.cell_pb2 import Effect, OutboxEntry
from kvraft.machine import fields, shards
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.row_kinds import Kind
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader

KIND, INBOX_KIND = b"\x05", b"\x06"
APPLIED_BYTES = 8
"""The size of an inbox row whose channel has no received entries."""
_PREFIXES = [shards.OWNERS + shards.first_slot(shard) for shard in range(shards.HOME)]
ENTRIES_MAX, BYTES_MAX = OUTBOX_ENTRIES_MAX, OUTBOX_BYTES_MAX
_BODIES, _TEMPLATE = 0xFFFF, 0xFFFE
_CHANNEL_KEY_BYTES = 6
_GAP = struct.Struct(">QQ")
_CONFIRMED_AT_ONCE_MAX = 2_000
_COUNT_MODULUS, _REVISIONS_PER_STEP = 1 << 24, 1 << 13
"""A restore adds a multiple of the modulus to a sequence number, so two numbers still show how many entries
lie between them. With revisions below 2**53, the result fits 64 bits."""


@dataclass
class Channel:
    """The entries after `confirmed` through `last` are stored, except for the numbers in `gaps`."""

    last: int
    confirmed: int
    size_bytes: int
    gaps: bytes = b""
    """Pairs of numbers, after and through which a restore has skipped. An entry precedes each gap."""

    def count(self) -> int:
        """Returns the number of stored entries."""
        count = self.last - self.confirmed
        if self.gaps:
            for after, through in _GAP.iter_unpack(self.gaps):
                count -= through - after
        return count

    def encode(self) -> bytes:
        """Returns the row."""
        return binary.joined(_CHANNEL.encode(self), self.gaps)

    def restored_last(self) -> int:
        """Returns `last` as `renumber` left it, if nothing has been confirmed since."""
        return int.from_bytes(self.gaps[-8:]) or self.confirmed


_CHANNEL = Layout(Channel, ">QQQ")


def _channel(row: bytes | None) -> Channel:
    if row is None:
        return Channel(0, 0, 0, b"")
    channel: Channel = _CHANNEL.decode(row)
    channel.gaps = row[_CHANNEL.size :]
    return channel


def _numbers(channel: Channel, after: int = 0) -> Iterator[int]:
    """Yields the sequence numbers of the stored entries after a number."""
    after = max(after, channel.confirmed)
    for last, through in _GAP.iter_unpack(channel.gaps):
        yield from range(after + 1, last + 1)
        after = max(after, through)
    yield from range(after + 1, channel.last + 1)


def _key(source: int, destination: int) -> bytes:
    return binary.numbered(_PREFIXES[source], KIND, destination, 2)


def channel_range(source: int, destinations: range) -> tuple[bytes, bytes]:
    """Returns the range of a shard's channels to consecutive shards, with their entries."""
    return _key(source, destinations.start), _key(source, destinations.stop)


def confirmed_of(row: bytes) -> int:
    """Returns `Channel.confirmed` of a row."""
    return _channel(row).confirmed


def inbox_key(source: int, destination: int) -> bytes:
    """Returns the key of a channel's other end (`cells.inbox`)."""
    if destination == shards.HOME:
        return binary.numbered(shards.HOME_INBOX, b"", source, 2)
    return binary.numbered(_PREFIXES[destination], INBOX_KIND, source, 2)


def has_received(state: StateReader, source: int, destination: int) -> bool:
    """Returns whether a destination in this cell may have received entries that it has not applied."""
    return len(state.get(inbox_key(source, destination)) or b"") > APPLIED_BYTES


def _index_key(source: int, destination: int) -> bytes:
    """Returns the key of a non-empty channel in the cell's index. The destination comes first, because the
    leader delivers by destination."""
    return binary.numbered(shards.CHANNELS, b"", destination << 16 | source, 4)


def _index_key_of(row_key: bytes, row: bytes) -> bytes | None:
    """Returns the index key of a channel's row, with which a move rebuilds the index. Other rows have
    none."""
    if len(row_key) != _CHANNEL_KEY_BYTES:
        return None
    channel, source = _channel(row), shards.of_row(row_key) or 0
    return _index_key(source, int.from_bytes(row_key[-2:])) if channel.last > channel.confirmed else None


def find(state: StateReader, source: int, destination: int) -> Channel:
    """Returns the state of a channel."""
    return _channel(state.get(_key(source, destination)))


def is_empty(state: StateReader, source: int, destination: int) -> bool:
    """Returns whether a channel from a shard of this cell holds no entries."""
    return state.get(_index_key(source, destination)) is None


def is_direct(space: UserSpace, source: int, destination: int) -> bool:
    """Returns whether an effect between two shards is applied at once. It must not overtake the entries of
    its channel."""
    assert space.shards is not None
    if source == destination:
        return True
    return space.shards[destination] in shards.SERVED and is_empty(space.state, source, destination)


def is_full(state: StateReader, source: int, destination: int) -> bool:
    """Returns whether a channel is at its limit."""
    channel = find(state, source, destination)
    return channel.count() >= ENTRIES_MAX or channel.size_bytes >= BYTES_MAX


def share_message(space: UserSpace, source: int, message: bytes, channels: int) -> int:
    """Stores the message of an effect separately, if it will be posted to several channels. Returns
    `Effect.body_id`, or 0."""
    return _add_body(space, source, message, channels) if channels > 1 and message else 0


def post(space: UserSpace, source: int, destination: int, row: bytes, body_id: int) -> None:
    """Appends an encoded effect to a channel."""
    key = _key(source, destination)
    previous = space.get(key)
    # After a restore, a new channel starts above the numbers that the lost state may have used.
    channel = _channel(previous or space.get(_key(source, _TEMPLATE)))
    was_empty = channel.last == channel.confirmed
    channel.last += 1
    channel.size_bytes += len(row)
    # The leader forwards the entry from memory, unless its message is stored separately.
    entry = source, channel.last, None if body_id else row, was_empty
    space.touched.posted.setdefault(destination, []).append(entry)
    space.put(binary.numbered(key, b"", channel.last), row, None)
    if body_id:
        # Each channel is charged for a shared message, because each delivers it in full.
        channel.size_bytes += len(space.get(_body_key(source, body_id)) or b"")
    space.put(key, channel.encode(), previous)
    if was_empty:
        space.put(_index_key(source, destination), b"", None)


def _body_key(source: int, body_id: int) -> bytes:
    return _key(source, _BODIES) + body_id.to_bytes(8)


def _add_body(space: UserSpace, source: int, message: bytes, references: int) -> int:
    """Stores a message for several entries under the next ID of its shard, and returns that ID."""
    bodies = _key(source, _BODIES)
    last = next(space.state.scan(bodies, prefix_end(bodies), reverse=True), None)
    body_id = 1 if last is None else int.from_bytes(last[0][len(bodies) :][:8]) + 1
    space.put(_body_key(source, body_id), message, None)
    space.put(_body_key(source, body_id) + b"r", references.to_bytes(4), None)
    return body_id


def _release_body(space: UserSpace, key: bytes) -> int:
    """Drops one reference to a shared message, and deletes it with the last. Returns its size."""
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
    previous = space.get(key)
    channel = _channel(previous)
    posted_ms = count = 0
    while channel.confirmed < min(through, channel.last) and count < _CONFIRMED_AT_ONCE_MAX:
        channel.confirmed += 1
        count += 1
        entry_ms = _remove_entry(space, source, binary.numbered(key, b"", channel.confirmed), channel)
        posted_ms = posted_ms or entry_ms
        # Numbers that a restore has skipped have no entries.
        while channel.gaps and binary.number_at(channel.gaps, 0) <= channel.confirmed:
            channel.confirmed = max(channel.confirmed, binary.number_at(channel.gaps, 8))
            channel.gaps = channel.gaps[_GAP.size :]
    if count:
        space.put(key, channel.encode(), previous)
        if channel.confirmed == channel.last:
            space.delete(_index_key(source, destination), b"")
    return posted_ms


def _remove_entry(space: UserSpace, source: int, entry_key: bytes, channel: Channel) -> int:
    """Deletes an entry, and subtracts its size from the channel's. Returns when it was posted."""
    row = space.get(entry_key)
    assert row is not None, f"outbox entry {entry_key.hex()} is missing"
    space.delete(entry_key, row)
    channel.size_bytes -= len(row)
    reader = Reader(row)
    reader.skip(fields.Effect_owner_ids)
    reader.integer(fields.Effect_revision)
    posted_ms = reader.integer(fields.Effect_clock_ms)
    reader.skip(fields.Effect_message)
    if body_id := reader.integer(fields.Effect_body_id):
        channel.size_bytes -= _release_body(space, _body_key(source, body_id))
    return posted_ms


def renumber(space: UserSpace, source: int, incarnation: int) -> None:
    """Makes the later entries of a shard's channels follow all those of earlier incarnations. The stored
    entries keep their numbers, by which their destinations know whether they have applied them."""
    floor = (incarnation // _REVISIONS_PER_STEP + 1) * _COUNT_MODULUS
    start, end = channel_range(source, range(shards.HOME + 1))
    while (found := next(space.state.scan(start, end), None)) is not None:
        channel, start = _channel(found[1]), prefix_end(found[0])
        # The remainder is kept, so that `count_between` works across the jump.
        last = max(channel.last, floor + channel.last % _COUNT_MODULUS)
        if channel.last == channel.confirmed:
            row = Channel(last, last, 0).encode()
        else:
            gaps = channel.gaps
            if gaps[-8:] == channel.last.to_bytes(8):
                # Nothing was posted since the previous restore, so its gap grows.
                gaps = gaps[:-8] + last.to_bytes(8)
            else:
                gaps += _GAP.pack(channel.last, last)
            row = Channel(last, channel.confirmed, channel.size_bytes, gaps).encode()
        space.put(found[0], row, found[1])
    template = _key(source, _TEMPLATE)
    space.put(template, Channel(floor, floor, 0).encode(), space.get(template))


def restore_revision(seq: int) -> int:
    """Returns a revision at or just below the incarnation for which `renumber` chose a sequence number, or 0
    if its source was never restored."""
    return 0 if seq < _COUNT_MODULUS else (seq // _COUNT_MODULUS - 1) * _REVISIONS_PER_STEP


def first_number(state: StateReader, source: int) -> int:
    """Returns the number after which a shard's new channels begin."""
    return _channel(state.get(_key(source, _TEMPLATE))).last


def count_between(after: int, through: int) -> int:
    """Returns how many entries of a channel follow one sequence number up to another, or 0 if that is
    the earlier one. Either may be from before a restore."""
    count = (through - after) % _COUNT_MODULUS
    return count if count < _COUNT_MODULUS // 2 else 0


def waiting(state: StateReader, destinations: range = range(shards.HOME + 1)) -> Iterator[tuple[int, int]]:
    """Yields the source and destination of each served channel that holds entries."""
    start, end = (shards.CHANNELS + each.to_bytes(2) for each in (destinations.start, destinations.stop))
    for row_key, _ in shards.served(state).scan(start, end):
        yield int.from_bytes(row_key[-2:]), int.from_bytes(row_key[-4:-2])


def oldest_ms(state: StateReader, channels_max: int) -> int | None:
    """Returns when the oldest waiting entry was posted, looking at a bounded number of channels."""
    firsts = (entry for each in islice(waiting(state), channels_max) for entry in entries(state, *each, 1))
    return min((entry.effect.clock_ms for entry in firsts), default=None)


def next_revision(state: StateReader, source: int, destination: int, after: int) -> int:
    """Returns the revision of a channel's first entry after a sequence number, or 0."""
    key = _key(source, destination)
    found = next(state.scan(key + (after + 1).to_bytes(8), prefix_end(key)), None)
    return 0 if found is None else Effect.FromString(found[1]).revision


def entries(
    state: StateReader, source: int, destination: int, count: int, after: int = 0
) -> Iterator[OutboxEntry]:
    """Yields the first entries of a channel after a sequence number, with their messages. If `state` reads
    another cell, those that are confirmed in the meantime are left out."""
    channel = find(state, source, destination)
    # The entries whose predecessor is not the preceding number: those after a gap, and the first.
    previous = {through: last for last, through in _GAP.iter_unpack(channel.gaps)} | {channel.confirmed: 0}
    for seq in islice(_numbers(channel, after), count):
        entry = OutboxEntry(
            source=source, destination=destination, seq=seq, previous_seq=previous.get(seq - 1)
        )
        entry.effect.ParseFromString(state.get(_key(source, destination) + seq.to_bytes(8)) or b"")
        if entry.effect.body_id:
            entry.effect.message = state.get(_body_key(source, entry.effect.body_id)) or b""
            entry.effect.body_id = 0
            if not entry.effect.message:
                continue
        if entry.effect.revision:
            yield entry


Kind(keys.RowKind.OUTBOX, b"", "outbox", index_key=_index_key_of).declare()
