"""Each device's log of the messages that it did not acknowledge, for `AdminService.LookupMessage`.

    04 <S> 01 <user> 00 y <device> 00               the `Head`
    04 <S> 01 <user> 00 y <device> 00 <number>      a `Record`, oldest first
    1c 05                                           after an upgrade, when this cell's logs began

An acknowledgement writes nothing: it is inferred from the absence of a record. Every other way for a message
to skip or leave a queue must therefore add one. The record QUEUED supports that inference where a message
joins a queue long after it was accepted. Events, receipts and senders' copies have no records, and a record
has no IDs. An absence (`absence`) adds none either, and rules out the inference instead.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2b
from typing import NamedTuple

from kvraft.api.limits import BLOCKED_OUTCOMES_MAX, DAY_MS, OUTCOMES_KEPT_MS, OUTCOMES_MAX
from kvraft.machine import features
from kvraft.machine.keys import prefix_end
from kvraft.machine.plain import Outgoing
from kvraft.machine.users.core import keys, timers
from kvraft.machine.users.core.row_kinds import USER, Kind, Timer
from kvraft.machine.users.core.rows import Device
from kvraft.machine.users.core.space import ROW_WORK, UserSpace
from kvraft.machine.users.queues import queues
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.storage.interfaces import StateReader, StateTransaction
from kvraft.v1 import admin_pb2
from kvraft.v1.admin_pb2 import MessageOutcome
from kvraft.v1.message_pb2 import CONTENT_TYPE_EVENT, CONTENT_TYPE_RECEIPT, Message

QUEUED = admin_pb2.MESSAGE_OUTCOME_QUEUED
BLOCKED = admin_pb2.MESSAGE_OUTCOME_BLOCKED
QUEUE_FULL = admin_pb2.MESSAGE_OUTCOME_QUEUE_FULL
EXPIRED = admin_pb2.MESSAGE_OUTCOME_EXPIRED
DISAPPEARED = admin_pb2.MESSAGE_OUTCOME_DISAPPEARED
DELETED = admin_pb2.MESSAGE_OUTCOME_DELETED
CANCELED = admin_pb2.MESSAGE_OUTCOME_CANCELED
REPLACED = admin_pb2.MESSAGE_OUTCOME_REPLACED
PURGED = admin_pb2.MESSAGE_OUTCOME_PURGED
CLEARED = admin_pb2.MESSAGE_OUTCOME_CLEARED
DEAD_LETTER_DELETED = admin_pb2.MESSAGE_OUTCOME_DEAD_LETTER_DELETED

TAG = TIMER = b"y"
START = b"\x1c\x05"
LATE_MS = 5_000
"""A group message from another cell that takes longer is recorded for the devices registered meanwhile."""
FAR_AHEAD_MS = OUTCOMES_KEPT_MS - 2 * DAY_MS
"""A message that was scheduled further ahead is recorded when it is due."""
_HOUR_MS = 3_600_000
_EXPIRED_AT_ONCE_MAX = 200
_HEAD, _RECORD = struct.Struct(">5Q"), struct.Struct(">12s3QB")


class Head(NamedTuple):
    """A log holds the records from `first` up to, but excluding, `end`."""

    first: int = 0
    end: int = 0
    due_ms: int = 0
    """The deadline of its timer."""
    lost_ms: int = 0
    """The time of the last record that was deleted."""
    blocked: int = 0
    """The number of its BLOCKED records."""


class Record(NamedTuple):
    """What happened to a message, and when."""

    digest: bytes
    revision: int
    accept_ms: int
    time_ms: int
    outcome: MessageOutcome


def initialize(state: StateTransaction, level: int, previous_level: int, clock_ms: int) -> None:
    """Records when an upgraded cluster began to keep these logs."""
    if 0 < previous_level < features.OUTCOME_LOGS <= level:
        postpone_start(state, clock_ms.to_bytes(8))


def postpone_start(state: StateTransaction, row: bytes) -> None:
    """Keeps the later of two `START` rows. The destination of a move takes over that of its source."""
    if row > ((previous := state.get(START)) or b""):
        state.put(START, row, previous)


def digest(user_id: str, message: Outgoing | Message | admin_pb2.LookupMessageRequest) -> bytes:
    """Returns what identifies a message in the logs of its recipient."""
    name = f"{user_id}\0{message.sender_id}\0{message.group_id}\0{message.message_id}"
    return blake2b(name.encode(), digest_size=12).digest()


def is_logged(user_id: str, message: Outgoing | Message) -> bool:
    """Returns whether a message was sent to a user or their group."""
    is_sent = message.content_type not in (CONTENT_TYPE_EVENT, CONTENT_TYPE_RECEIPT)
    return is_sent and (bool(message.group_id) or message.user_id == user_id)


def of_expiry(entry: EntryRow, message: Message) -> MessageOutcome:
    """Returns DISAPPEARED if the disappear time ended an expired entry, and otherwise EXPIRED."""
    return DISAPPEARED if 0 < message.disappear_time.ToMilliseconds() <= entry.expire_ms else EXPIRED


def _key(device: Device) -> bytes:
    return keys.user_key(device[0]) + TAG + device[1].encode() + b"\0"


def head(state: StateReader, device: Device) -> Head:
    """Returns the head of a device's log, which may be empty."""
    return _head(state.get(_key(device)))


def _head(row: bytes | None) -> Head:
    return Head() if row is None else Head(*_HEAD.unpack(row))


def _record(row: bytes | None) -> Record:
    assert row is not None, "a log of outcomes lacks a record"
    return Record(*_RECORD.unpack(row))


def records(state: StateReader, device: Device) -> Iterator[Record]:
    """Yields a device's records, newest first."""
    log = _key(device)
    return (_record(row) for _, row in state.scan(log + b"\0", prefix_end(log), reverse=True))


def add(
    space: UserSpace,
    devices: Iterable[Device],
    message: Outgoing | Message,
    accepted: tuple[int, int],
    outcome: MessageOutcome,
) -> None:
    """Records an outcome for devices. `accepted` is the revision and time of the send."""
    for device in devices:
        if is_logged(device[0], message):
            append(space, device, [Record(digest(device[0], message), *accepted, space.clock_ms, outcome)])


def add_blocked_direct(space: UserSpace, devices: Sequence[Device], message: Outgoing) -> None:
    """Records a blocked direct message, unless its sender could flood the logs that way.

    Its deduplication record also shows the block. Either all devices get a record or none, so that a later
    lookup cannot find the message for one and infer an acknowledgement for another."""
    if all(head(space.state, each).blocked < BLOCKED_OUTCOMES_MAX for each in devices):
        add(space, devices, message, (space.revision, space.clock_ms), BLOCKED)


def add_entry(space: UserSpace, device: Device, entry: EntryRow, outcome: MessageOutcome) -> None:
    """Like `add`, for an entry whose body has not been released yet."""
    if space.level >= features.OUTCOME_LOGS:
        message = queues.shared_message(space, entry)
        add(space, [device], message, (entry.revision, entry.accept_ms), outcome)


def append(space: UserSpace, device: Device, added: Sequence[Record]) -> None:
    """Adds records to a log. Beyond `OUTCOMES_MAX`, each deletes the oldest."""
    if not added or space.level < features.OUTCOME_LOGS:
        return
    log = _key(device)
    previous = space.get(log)
    first, end, due_ms, lost_ms, blocked = _head(previous)
    for record in added:
        space.put(log + end.to_bytes(8), _RECORD.pack(*record), None)
        end, blocked = end + 1, blocked + (record.outcome == BLOCKED)
        if end - first > OUTCOMES_MAX:
            lost = _take(space, log + first.to_bytes(8))
            first, lost_ms, blocked = first + 1, lost.time_ms, blocked - (lost.outcome == BLOCKED)
    due_ms = due_ms or _set_timer(space, log, space.clock_ms)
    space.put(log, _HEAD.pack(first, end, due_ms, lost_ms, blocked), previous)


def _take(space: UserSpace, row_key: bytes) -> Record:
    row = space.get(row_key)
    space.delete(row_key, row or b"")
    return _record(row)


def _set_timer(space: UserSpace, log: bytes, oldest_ms: int) -> int:
    """Sets the timer for a log's oldest record, and returns its deadline. Rounding lets a busy log expire its
    records an hour at a time."""
    due_ms = timers.in_background((oldest_ms // _HOUR_MS + 1) * _HOUR_MS + OUTCOMES_KEPT_MS)
    timers.put(space, due_ms, TIMER, log)
    return due_ms


def _expire(space: UserSpace, log: bytes) -> None:
    """Handles a log's timer: deletes a bounded number of expired records, and the head with the last one."""
    previous = space.get(log)
    first, end, _, lost_ms, blocked = _head(previous)
    for number in range(first, end):
        oldest_ms = _record(space.get(log + number.to_bytes(8))).time_ms
        if oldest_ms + OUTCOMES_KEPT_MS > space.clock_ms or number - first == _EXPIRED_AT_ONCE_MAX:
            due_ms = _set_timer(space, log, oldest_ms)
            space.put(log, _HEAD.pack(number, end, due_ms, lost_ms, blocked), previous)
            return
        lost = _take(space, log + number.to_bytes(8))
        lost_ms, blocked = lost.time_ms, blocked - (lost.outcome == BLOCKED)
    space.delete(log, previous or b"")


def removal_work(state: StateReader, device: Device) -> int:
    """Returns the work of `remove`."""
    found = head(state, device)
    return ROW_WORK * (found.end - found.first)


def remove(space: UserSpace, device: Device) -> Iterator[int]:
    """Deletes a log, in steps."""
    log = _key(device)
    if due_ms := _head(space.get(log)).due_ms:
        timers.delete(space, due_ms, TIMER, log)
        for row in queues.rows_in_steps(space.state, log, prefix_end(log)):
            space.delete(*row)
            yield 0


def _is_head(row_key: bytes) -> bool:
    """Returns whether a key is that of a log's head, which alone has a timer."""
    return row_key.index(0, len(keys.owner_prefix(row_key))) == len(row_key) - 1


_TIMER = Timer(TIMER, lambda row: _head(row).due_ms, _expire, _is_head)
Kind(USER, TAG, "queues", [_TIMER]).declare()
