"""What is stored of delivery receipts for the devices that do not have them queued (`Hello.receipt_markers`).

    04 <S> 01 <user> 00 h <name> 00 y           the revision of the user's last delivered message
    04 <S> 01 <user> 00 a0 <peer> 00 <device>   a timer's deadline, and the time of the device's last receipt

A marker is deleted with its conversation. A time limits the messages that the user's devices encrypt again
when that device reports a new key.
"""

from __future__ import annotations

from dataclasses import replace

from kvraft.api import binary
from kvraft.api.limits import DAY_MS
from kvraft.api.protowire import Writer
from kvraft.machine import fields, plain
from kvraft.machine.plain import Outgoing
from kvraft.machine.users.core import exports, keys, timers
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.row_kinds import USER, Kind, Timer
from kvraft.machine.users.core.rows import receipt_options
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import journal
from kvraft.machine.users.history.history_rows import DELIVERED, Place

TAG = TIMER = b"\xa0"
TIME_KEPT_MS = 30 * DAY_MS


def record(space: UserSpace, user_id: str, effect: Effect) -> tuple[str, ...]:
    """Applies a receipt to a user's markers. Returns the devices for which it need not be queued."""
    owner, receipt, order = keys.user_key(user_id), effect.message, effect.body
    device_ids, needs_times, _ = receipt_options(space.get(owner) or b"")
    if needs_times:
        _store_time(space, _time_key(receipt), effect.clock_ms)
    if not device_ids or receipt.sender_id == user_id:
        return device_ids
    is_complete = True
    for at, name in enumerate(order.conversations):
        place, revision = Place(owner, name.encode()), order.revisions[at]
        row_key = place.prefix(DELIVERED)
        previous = space.get(row_key)
        if previous is None and space.get(place.thread()) is None:
            is_complete = False  # no history, or the receipt has overtaken a group's first entry
        elif previous is None or binary.number_at(previous, 0) < revision:
            space.put(row_key, binary.numbered(b"", b"", revision), previous)
            journal.add_delivered(space, owner, place.name, journal.SUMMARY)
            event = plain.delivered_event(space.revision, user_id, name, revision)
            for device_id in device_ids:
                space.touched.receipts.append(((user_id, device_id), event))
    return device_ids if is_complete else ()


def _time_key(message: Outgoing) -> bytes:
    """Returns the key of the time that a message's recipient has stored for its sending device."""
    prefix = binary.named(keys.user_key(message.user_id), TAG, message.sender_id)
    return binary.named(prefix, b"\0", message.sender_device_id)


def _store_time(space: UserSpace, row_key: bytes, time_ms: int) -> None:
    """Leaves the timer of an existing row, which `_expire` postpones."""
    previous = space.get(row_key)
    if previous is None:
        _put_with_timer(space, row_key, time_ms, None)
    elif binary.number_at(previous, 8) < time_ms:
        space.put(row_key, binary.numbered(previous[:8], b"", time_ms), previous)


def _put_with_timer(space: UserSpace, row_key: bytes, time_ms: int, previous: bytes | None) -> None:
    timers.put(space, time_ms + TIME_KEPT_MS, TIMER, row_key)
    space.put(row_key, (time_ms + TIME_KEPT_MS).to_bytes(8) + time_ms.to_bytes(8), previous)


def with_receipt_time(space: UserSpace, message: Outgoing) -> Outgoing:
    """Returns a silent message as its recipient gets it. Later receipts can come from the new key that it
    reports, so the time must be taken now."""
    if (row := space.get(_time_key(message))) is None:
        return message
    writer = Writer()
    writer.timestamp(fields.Message_last_receipt_time, binary.number_at(row, 8))
    return replace(message, encoded=message.encoded + writer.take())


def _deadline(row: bytes) -> int:
    if len(row) != 16:
        raise ValueError(f"a receipt time has {len(row)} bytes")
    return int.from_bytes(row[:8])


def _expire(space: UserSpace, row_key: bytes) -> None:
    row = space.get(row_key) or b""
    if (time_ms := int.from_bytes(row[8:])) + TIME_KEPT_MS > space.clock_ms:
        _put_with_timer(space, row_key, time_ms, row)
    else:
        space.delete(row_key, row)


def _export(subject: exports.Subject) -> exports.Items:
    start, end = keys.of_user_range(subject.user_id, TAG)
    for row_key, row in subject.state.scan(start, end):
        peer_id, device_id = keys.last_part(row_key, start).split("\0")
        time = exports.time_of(int.from_bytes(row[8:]))
        yield "receipt_time", {"peer_id": peer_id, "device_id": device_id, "time": time}


Kind(USER, TAG, "queues", [Timer(TIMER, _deadline, _expire)], export=_export).declare()
