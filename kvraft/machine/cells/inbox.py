"""Applies the entries of other shards' outboxes, each exactly once and in the order of its channel.

    04 <first slot of the destination> 06 <from 2>      the last entry applied

An effect cannot fail. One whose owner no longer exists does nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import Effect, OutboxEntry
from kvraft.machine import shards, work
from kvraft.machine.cells import copies, residue
from kvraft.machine.plain import outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users import (
    blocks,
    edit_letters,
    events,
    history,
    history_insertion,
    letters,
    lookups,
    media_links,
    media_shares,
    membership_events,
    read_receipts,
    retention,
)
from kvraft.machine.users.history_rows import Thread
from kvraft.machine.users.open_queue import OpenQueue
from kvraft.machine.users.rows import find_user
from kvraft.machine.users.space import UserSpace
from kvraft.v1 import message_pb2

KIND = b"\x06"
_DEVICES_OF_USER = 2


def _key(source: int, destination: int) -> bytes:
    prefix = (
        shards.HOME_INBOX
        if destination == shards.HOME
        else shards.OWNERS + shards.first_slot(destination) + KIND
    )
    return prefix + source.to_bytes(2)


def refusal(space: UserSpace, entry: OutboxEntry) -> Failed | None:
    """Returns a failure if an earlier entry of the channel has not been applied."""
    last = int.from_bytes(space.get(_key(entry.source, entry.destination)) or b"")
    return Failed(Reason.SHARD_MOVING) if entry.seq > last + 1 else None


def deliver(space: UserSpace, entry: OutboxEntry) -> Iterator[int]:
    """Applies an entry that `refusal` has passed, unless it is a duplicate."""
    key, effect = _key(entry.source, entry.destination), entry.effect
    previous = space.get(key)
    if entry.seq <= int.from_bytes(previous or b""):
        return
    yield (
        work.ENDLESS
        if effect.HasField("erased")
        else work.ahead_for_queues(len(effect.owner_ids) * _DEVICES_OF_USER)
    )
    space.advance_to(effect.revision + 1)
    space.put(key, entry.seq.to_bytes(8), previous)
    residue.note_if_overtaken(space, effect.clock_ms)
    yield from HANDLERS[effect.WhichOneof("effect") or ""](space, effect) or ()


def _is_blocked(space: UserSpace, user_id: str, message: message_pb2.Message) -> bool:
    if message.event.HasField("read"):  # a block of any scope hides a read receipt
        return blocks.is_between(space.state, message.sender_id, user_id)
    return blocks.rejects(space.state, user_id, message)


def _enqueue(space: UserSpace, effect: Effect) -> None:
    message, order = message_pb2.Message.FromString(effect.message), effect.enqueue
    user_ids = [
        user_id
        for user_id in effect.owner_ids
        if find_user(space.state, user_id) is not None
        and not (order.honors_blocks and _is_blocked(space, user_id, message))
    ]
    devices = [
        each
        for each in lookups.devices_for(space.state, message, user_ids)
        if order.device_id in ("", each[1])
    ]
    size_bytes = events.size_of(message)
    accepting = [queue for device in devices if (queue := OpenQueue(space, *device)).has_room(size_bytes)]
    if accepting:
        count, times = len(accepting) if message.group_id else 1, (order.due_ms, order.expire_ms)
        entry = letters.new_entry(space, outgoing(message), count, times, order.collapse_key)
        entry.size_bytes, entry.revision, entry.accept_ms = size_bytes, effect.revision, effect.clock_ms
        entry.request_receipt = message.request_receipt and bool(message.group_id)
        letters.enqueue(entry, accepting, order.due_ms)
    if order.log_number:
        log = Thread(order.log_number, effect.revision, trimmed_revision=order.log_floor_revision)
        is_message = not message.HasField("event")
        for user_id in user_ids:
            history.show(space, user_id, message.group_id, log, is_message and user_id == message.sender_id)


def _joined(space: UserSpace, effect: Effect) -> Iterator[int]:
    for user_id in effect.owner_ids:
        if not letters.add_membership(space, user_id, effect.joined, effect.revision):
            yield from membership_events.erased(space, user_id, effect.joined, effect.revision)


def _left(space: UserSpace, effect: Effect) -> None:
    for user_id in effect.owner_ids:
        letters.remove_membership(space, user_id, effect.left)


def _erased(space: UserSpace, effect: Effect) -> Iterator[int]:
    member = effect.erased
    return membership_events.remove_erased(space, member.user_id, effect.owner_ids[0], member.join_revision)


def _record_sessions(space: UserSpace, effect: Effect) -> None:
    for row, previous in zip(effect.sessions.rows, effect.sessions.previous, strict=True):
        space.space.record(row.key, row.value, previous.value if previous.HasField("value") else None)


HANDLERS: dict[str, Callable[[UserSpace, Effect], Iterator[int] | None]] = {
    "enqueue": _enqueue,
    "keep_for_sender": history_insertion.insert,
    "marker": read_receipts.receive,
    "joined": _joined,
    "left": _left,
    "erased": _erased,
    "change": edit_letters.receive,
    "media_share": media_shares.add_share,
    "media_withdrawal": media_shares.remove_share,
    "media_unlink": lambda space, effect: media_links.delete(space, effect.media_unlink),
    "media_reader": lambda space, effect: media_shares.add_reader(
        space, effect.owner_ids[0], effect.revision
    ),
    "erasure": lambda space, effect: residue.announce(space, effect.clock_ms),
    "log_floor_request": retention.report_floor,
    "log_floor": retention.receive_floor,
    "sessions": _record_sessions,
    "revocations": lambda space, effect: copies.merge_revocations(space, effect.revocations),
}
