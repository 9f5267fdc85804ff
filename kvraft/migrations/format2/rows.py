"""Converts the rows of format 2 to format 9.

    02 04   sessions by lease        move into their user's slot; index 0b is built
    03 02   stored responses         gain an empty fingerprint; send results are packed
    04      users, groups, bodies    65,536 slots replace 1,024 shards; queue and entry rows are packed;
                                     memberships gain their revision; group bodies move to space 08
    05      send deduplication       results are packed; keys are hashes and stay as they are
    06      due index                is partitioned by slot; index 0a is built
    07      audit log                gains its hash chain

Other rows are copied. Both layouts are spelled out here, so that later changes to `kvraft.machine` cannot
alter the result.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from hashlib import sha256
from itertools import groupby

from kvraft.internal.v1 import command_pb2, format2_pb2
from kvraft.migrations.format2.machine.users import keys
from kvraft.storage.errors import CorruptionError
from kvraft.storage.interfaces import Change, StateReader
from kvraft.v1 import admin_pb2, group_pb2, message_pb2

Rows = Iterator[tuple[bytes, bytes]]

_USER, _BODY = 1, 3
_QUEUE = struct.Struct("<QQIIQQQQQQQIIIQI")
_ENTRY = struct.Struct("<IQQQ??QQBBBH")
_SEND_HEAD = struct.Struct("<?BQQI")
_SEND_DEVICE = struct.Struct("<?QB")


def convert(state: StateReader) -> Rows:
    """Yields the rows of format 9. Raises CorruptionError."""
    yield from state.scan(b"", b"\x02\x04")
    if (memory := state.get(b"\x00machine")) is not None:
        yield b"\x00migrated", memory[-8:]  # the clock: old deduplication keys are looked up for a day
    yield from _lease_sessions(state.scan(b"\x02\x04", b"\x03"))
    yield from state.scan(b"\x03", b"\x03\x02")
    for key, row in state.scan(b"\x03\x02", b"\x04"):
        yield key, bytes(8) + _answer(row)
    yield from _owned(state)
    for key, row in state.scan(b"\x05", b"\x06"):
        yield key, row[:8] + _send_result(message_pb2.SendMessageResponse.FromString(row[8:]))
    yield from _due(state.scan(b"\x06", b"\x07"))
    yield from _audit(state.scan(b"\x07", None))


def convert_change(change: Change) -> Change:
    """Converts a watch event. Only the keys of sessions differ."""
    key, row, previous = change
    return (b"\x04" + _slot(key, 4) + key[3:], row, previous) if key[0] == 4 else change


def _slot(key: bytes, start: int) -> bytes:
    """Returns the slot of the zero-terminated ID at `start`."""
    return (zlib.crc32(key[start : key.index(0, start)]) & 0xFFFF).to_bytes(2, "big")


def _required(state: StateReader, key: bytes) -> bytes:
    row = state.get(key)
    if row is None:
        raise CorruptionError(f"the state refers to row {key.hex()}, which is missing")
    return row


def _lease_sessions(rows: Rows) -> Rows:
    for lease, sessions in groupby(rows, lambda row: row[0][2:10]):
        slots = set()
        for key, row in sessions:
            slots.add(slot := _slot(key, 10))
            yield b"\x04" + slot + b"\x04" + key[2:], row
        for slot in slots:
            yield b"\x0b" + lease + slot, b""


def _owned(state: StateReader) -> Rows:
    for key, row in state.scan(b"\x04", b"\x05"):
        owner, _, rest = key[4:].partition(b"\0")
        if key[3] == _BODY and _is_group_body(state, key[: 5 + len(owner) + 8]):
            yield b"\x08" + rest, row
        else:
            value = _user_row(state, owner, rest, row) if key[3] == _USER else row
            yield b"\x04" + _slot(key, 4) + key[3:], value


def _is_group_body(state: StateReader, key: bytes) -> bool:
    """A user and a group can have the same ID, so the key is not enough."""
    return bool(message_pb2.Message.FromString(_required(state, key)).group_id)


def _user_row(state: StateReader, user: bytes, rest: bytes, row: bytes) -> bytes:
    if rest[:1] == b"g":
        member = _required(state, keys.member_key(rest[1:].decode(), user.decode()))
        return group_pb2.GroupMember.FromString(member).join_revision.to_bytes(8, "big")
    if rest[:1] == b"q":
        tag = rest.partition(b"\0")[2][:1]
        if not tag:
            return _queue(format2_pb2.QueueRow.FromString(row))
        if tag in (b"e", b"l", b"v"):
            return _entry(state, user, format2_pb2.EntryRow.FromString(row))
    return row


def _queue(old: format2_pb2.QueueRow) -> bytes:
    return _QUEUE.pack(
        old.next_seq,
        old.due_ms,
        old.live,
        old.live_bytes,
        old.ack_floor,
        old.acked,
        old.default_from_seq,
        old.expired,
        old.collapsed,
        old.dead,
        old.purged,
        old.scheduled,
        old.scheduled_bytes,
        old.dead_letters,
        old.suspect_seq,
        old.attempts,
    ).rstrip(b"\0")


def _entry(state: StateReader, user: bytes, old: format2_pb2.EntryRow) -> bytes:
    owner, collapse_key, reason = old.body_owner.encode(), old.collapse_key.encode(), old.reason.encode()
    if owner != user or _is_group_body(state, keys.body_key(old.body_owner, old.body_id)):
        owner = b""
    head = _ENTRY.pack(
        old.size_bytes,
        old.revision,
        old.accept_ms,
        old.expire_ms,
        old.request_receipt,
        old.own_expiry,
        old.body_id,
        old.dead_ms,
        old.attempts,
        len(owner),
        len(collapse_key),
        len(reason),
    )
    return b"".join((head, owner, collapse_key, reason, old.message.SerializeToString(deterministic=True)))


def _send_result(old: message_pb2.SendMessageResponse) -> bytes:
    accept_ms = old.accept_time.ToMilliseconds()
    packed = _SEND_HEAD.pack(old.duplicate, old.outcome, old.header.revision, accept_ms, old.queued_devices)
    for device in old.device_results:
        names = f"{device.user_id}\0{device.device_id}".encode()
        packed += _SEND_DEVICE.pack(device.queue_full, device.seq, len(names)) + names
    return packed


def _answer(row: bytes) -> bytes:
    stored = command_pb2.StoredAnswer.FromString(row)
    for answer in (stored, *stored.list.answers):
        if answer.user_data.HasField("send_message"):
            answer.send = _send_result(answer.user_data.send_message)
    return stored.SerializeToString(deterministic=True)


def _due(rows: Rows) -> Rows:
    """The old index is ordered by time, so the first row of a slot is its earliest."""
    seen = set()
    for key, row in rows:
        slot = _slot(key, 9)
        yield b"\x06" + slot + key[1:], row
        if slot not in seen:
            seen.add(slot)
            yield b"\x0a" + key[1:9] + slot, b""


def _audit(rows: Rows) -> Rows:
    previous = b""
    for key, row in rows:
        entry = admin_pb2.AuditEntry.FromString(row[8:])
        entry.previous_sha256 = previous
        encoded = entry.SerializeToString(deterministic=True)
        previous = sha256(encoded).digest()
        yield key, row[:8] + encoded
