"""Queues a message for the devices of other users: group messages, sender copies, receipts and events.

A full queue is skipped, and its device gets a `synchronize` event. A direct message does not pass through
here, because its command belongs to its recipient.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator, Sequence

from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features
from kvraft.machine.plain import DEFAULT_TIMES, Outgoing, Posted, Recipient, Times
from kvraft.machine.users.accounts import blocks, dropped_messages
from kvraft.machine.users.core import effects, keys, pending_effects, policy
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.rows import (
    Device,
    devices_and_blocks,
    devices_of,
    find_user,
    receipt_options,
    unqueued_receipt_devices,
)
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import (
    conversation_rows,
    delivery_markers,
    history,
    journal,
    recent,
    retention,
)
from kvraft.machine.users.history.history_rows import Thread
from kvraft.machine.users.queues import bodies, open_queue, outcomes, push_feed, queues
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.machine.work import QUEUE_WORK
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import CONTENT_TYPE_EVENT, CONTENT_TYPE_RECEIPT, Message

BATCH_SIZE = 12
"""Users or queues that are handled between two chances to pause. Each may take 3 uncached reads."""
_INLINE_BYTES_MAX = 256


def new_event(space: UserSpace, sender_id: str, device_id: str, user_id: str, group_id: str) -> Message:
    """Returns the envelope of an event in a group or, if `group_id` is empty, to a user."""
    event = Message()  # keyword arguments cost more than assignments
    event.message_id, event.content_type = f"event-{space.revision}", CONTENT_TYPE_EVENT
    event.sender_id, event.sender_device_id = sender_id, device_id
    if group_id:
        event.group_id = group_id
    else:
        event.user_id = user_id
    return event


def size_of(message: Outgoing) -> int:
    """Like `queues.size_of`. A member list and `Message.receipt` count too: receive windows and pages are
    bounded by this size."""
    size_bytes = queues.size_of(message)
    if message.content_type == CONTENT_TYPE_EVENT and message.group_id and not message.read_revision:
        size_bytes += len("".join(Message.FromString(message.encoded).event.membership.user_ids).encode())
    elif message.content_type == CONTENT_TYPE_RECEIPT and message.has_receipt:
        size_bytes += len(message.payload)
    return size_bytes


def recipients(
    state: StateReader, message: Outgoing | Message, user_ids: Iterable[str], reads_blocks: bool = True
) -> list[Recipient]:
    """Returns the users that exist, without the device that sent the message."""
    found: list[Recipient] = []
    for user_id in user_ids:
        row = state.get(keys.user_key(user_id))
        if row is not None:
            device_ids, blocked = devices_and_blocks(row)
            if user_id == message.sender_id and message.content_type != CONTENT_TYPE_RECEIPT:
                device_ids = tuple([each for each in device_ids if each != message.sender_device_id])
            is_blocking = reads_blocks and blocked > 0 and blocks.rejects(state, user_id, message)
            found.append(Recipient(user_id, device_ids, is_blocking))
    return found


def open_for(
    space: UserSpace, devices: Sequence[Device], message: Outgoing
) -> Generator[int, None, tuple[list[OpenQueue], list[OpenQueue]]]:
    """Opens queues in steps. Returns those with room for a message, and the others."""
    accepting: list[OpenQueue] = []
    full: list[OpenQueue] = []
    for first in range(0, len(devices), BATCH_SIZE):
        _open(space, devices[first : first + BATCH_SIZE], message, accepting, full)
        yield BATCH_SIZE
    return accepting, full


def _open(
    space: UserSpace,
    devices: Sequence[Device],
    message: Outgoing,
    accepting: list[OpenQueue],
    full: list[OpenQueue],
) -> None:
    """Opens the queues of these devices, and sorts them into `accepting` and `full`."""
    size_bytes = size_of(message)
    for user_id, device_id in devices:
        queue = OpenQueue(space, user_id, device_id)
        (accepting if queue.admits(message, size_bytes) else full).append(queue)


def enqueue(
    space: UserSpace, effect: Effect, accepting: list[OpenQueue], full: list[OpenQueue]
) -> Iterator[int]:
    """Puts the message of an `enqueue` effect into open queues, in steps."""
    for queue in full:
        _drop(space, queue, effect)
        yield 0
    is_redundant = _is_redundant(space, effect)
    if is_redundant:
        needing: list[OpenQueue] = []
        for queue in accepting:
            if not queue.omits(effect.message):
                needing.append(queue)
            if queue.row.absent_seq:
                yield QUEUE_WORK
        accepting = needing
    if accepting:
        entry, due_ms = _new_entry(space, effect, len(accepting)), effect.body.due_ms
        entry.is_redundant = is_redundant
        for first in range(0, len(accepting), BATCH_SIZE):
            open_queue.enqueue(entry, accepting[first : first + BATCH_SIZE], due_ms)
            yield BATCH_SIZE * QUEUE_WORK  # index lookups, which are not counted as rows


def _is_redundant(space: UserSpace, effect: Effect) -> bool:
    """Returns `EntryRow.is_redundant` for the message of an `enqueue` effect. History has no device's own
    payload, and a collapse key may have to replace a message that it lacks."""
    message, order = effect.message, effect.body
    if space.level < features.ABSENT_DEVICES:
        return False
    if order.needed_by or message.read_revision:
        return True
    has_history = order.is_kept or (order.log_number > 0 and message.content_type != CONTENT_TYPE_EVENT)
    return bool(has_history and not order.device_id and not order.collapse_key)


def _drop(space: UserSpace, queue: OpenQueue, effect: Effect) -> None:
    """Counts a message that a full queue misses. History makes up for events, and for the messages that it
    keeps."""
    message = effect.message
    if message.group_id:
        is_recoverable = message.content_type == CONTENT_TYPE_EVENT or effect.body.log_number > 0
    elif space.level >= features.MISSED_MESSAGES:
        is_recoverable = message.content_type == CONTENT_TYPE_EVENT or effect.body.is_kept
    else:
        is_recoverable = message.content_type != CONTENT_TYPE_RECEIPT and not effect.body.due_ms
    queue.drop(message, effect.revision, effect.clock_ms, is_recoverable)


def _new_entry(space: UserSpace, effect: Effect, queue_count: int) -> EntryRow:
    """Returns the queue entry for an effect's message. It has the revision and time of the original send, by
    which edits and deletions find it."""
    message, order = effect.message, effect.body
    is_shared = message.group_id or (message.content_type == CONTENT_TYPE_RECEIPT and not effect.is_delayed)
    times = Times(order.due_ms, order.expire_ms) if order.due_ms or order.expire_ms else DEFAULT_TIMES
    if order.is_kept:
        age_ms = retention.max_age_ms(space, message.sender_id)
        expire_ms = retention.queue_expiry(times.expire_ms, effect.clock_ms, age_ms)
        if expire_ms != times.expire_ms and not policy.is_legacy(space):
            times = Times(times.due_ms, expire_ms)
    entry = open_queue.new_entry(space, message, queue_count if is_shared else 1, times, order.collapse_key)
    entry.size_bytes, entry.revision, entry.accept_ms = size_of(message), effect.revision, effect.clock_ms
    # A direct message passes through here only as its sender's copy, which causes no receipt.
    entry.request_receipt = message.request_receipt and bool(message.group_id)
    if order.collapse_key:
        entry.is_expendable = order.is_expendable
    is_repeated = effect.is_delayed and message.group_id and len(entry.message) > _INLINE_BYTES_MAX
    is_claimable = order.first_receipt_only and entry.request_receipt
    if (is_repeated and space.level >= features.MOVED_BODIES) or (is_claimable and not entry.body_id):
        # The message arrives once for each shard, so even a single queue shares it with those of the others.
        entry.body_id, entry.message = bodies.add(space, "", entry.message, 1), b""
    if is_claimable:
        bodies.await_receipt(space, entry)
    return entry


@effects.handler("blocked", for_users=True)
def record_blocked(space: UserSpace, user_ids: Iterable[str], effect: Effect) -> Iterator[int]:
    """Records that blocks have kept the message of an effect from these users, in steps."""
    for user_id in user_ids:
        _record_blocked(space, user_id, effect.message, (effect.revision, effect.clock_ms))
        yield 0


def _record_blocked(
    space: UserSpace, user_id: str, message: Outgoing | Message, accepted: tuple[int, int]
) -> None:
    outcomes.add(space, devices_of(space.state, user_id), message, accepted, outcomes.BLOCKED)
    if message.group_id:
        recent.forget(space, user_id, message.group_id)  # it may have displaced older messages
    if message.group_id and message.content_type not in (CONTENT_TYPE_EVENT, CONTENT_TYPE_RECEIPT):
        dropped_messages.record(space, user_id, message.sender_id, message.group_id, accepted[0])


def _record_late(space: UserSpace, user_ids: list[str], effect: Effect) -> None:
    """Records a group message for the devices that were registered while it was in transit. A lookup would
    otherwise assume that it predates them."""
    accepted = effect.revision, effect.clock_ms
    for user_id in user_ids:
        found = find_user(space.state, user_id)
        for device in () if found is None else found[0].devices:
            if device.create_time.ToMilliseconds() > effect.clock_ms:
                outcomes.add(space, [(user_id, device.device_id)], effect.message, accepted, outcomes.QUEUED)


def without_blockers(space: UserSpace, posted: cell_pb2.Effect) -> cell_pb2.Effect:
    """Returns an effect whose recipients no longer depend on later blocks."""
    if not pending_effects.order_of(posted).honors_blocks:
        return posted
    message, decided = Message.FromString(posted.message), cell_pb2.Effect()
    decided.CopyFrom(posted)
    del decided.owner_ids[:]
    for user_id in posted.owner_ids:
        if blocks.rejects(space.state, user_id, message):
            _record_blocked(space, user_id, message, (posted.revision, posted.clock_ms))
        else:
            decided.owner_ids.append(user_id)
    pending_effects.order_of(decided).honors_blocks = False
    return decided


def _is_sender_copy(posted: Posted) -> bool:
    """Returns whether an `enqueue` effect is a sender's own copy. It may be early, because the reply comes
    straight to the same queues and must not overtake it."""
    return not posted.body.honors_blocks and not (posted.message is not None and posted.message.group_id)


def _receive(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int] | None:
    """Handles an `enqueue` effect. `effect.prepared` may hold the users who receive the message, and the
    result of `open_for`."""
    order = effect.body
    if len(user_ids) > 1 or effect.prepared is not None or order.log_number:
        return receive_in_steps(space, user_ids, effect)
    readers, devices = _resolve_targets(space, user_ids, effect)
    _enqueue_at_once(space, devices, effect)
    if effect.message.group_id:
        _add_to_journals(space, readers, effect)
    return None


effects.handler("enqueue", for_users=True, early=_is_sender_copy)(_receive)


def _add_to_journals(space: UserSpace, user_ids: list[str], effect: Effect) -> None:
    """Records a group's read receipt, or its entry if that is late."""
    order = effect.body
    is_receipt = order.honors_blocks and effect.message.content_type == CONTENT_TYPE_EVENT
    if is_receipt or (order.log_number and journal.is_late(space, effect)):
        name = conversation_rows.name_of("", effect.message.group_id)
        for user_id in user_ids:
            if is_receipt:
                journal.add_delivered(space, keys.user_key(user_id), name, journal.MARKERS)
            else:
                journal.add_entry(space, keys.user_key(user_id), name, effect.revision)


def _enqueue_at_once(space: UserSpace, devices: list[Device], effect: Effect) -> None:
    """Queues a receipt or a copy for the devices of one user. Steps would cost more than the work."""
    accepting: list[OpenQueue] = []
    full: list[OpenQueue] = []
    if devices:
        _open(space, devices, effect.message, accepting, full)
    for queue in full:
        _drop(space, queue, effect)
    order, is_redundant = effect.body, _is_redundant(space, effect)
    needing: list[OpenQueue] = []
    for queue in accepting:
        if not is_redundant or queue.device_id == order.needed_by or not queue.omits(effect.message):
            needing.append(queue)
    if needing:
        entry = _new_entry(space, effect, len(needing))
        for queue in needing:
            entry.is_redundant = is_redundant and queue.device_id != order.needed_by
            open_queue.enqueue(entry, [queue], order.due_ms)


def receive_in_steps(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Queues a message for several users, and extends their views if the group's history has it."""
    message, order = effect.message, effect.body
    if effect.prepared is None:
        readers, devices = _resolve_targets(space, user_ids[:BATCH_SIZE], effect)
        for first in range(BATCH_SIZE, len(user_ids), BATCH_SIZE):
            yield 0
            more_readers, more_devices = _resolve_targets(space, user_ids[first : first + BATCH_SIZE], effect)
            readers += more_readers
            devices += more_devices
        accepting, full = yield from open_for(space, devices, message)
    else:
        readers, accepting, full = effect.prepared
    yield from enqueue(space, effect, accepting, full)
    if message.group_id:
        for first in range(0, len(readers), BATCH_SIZE):
            if first:
                yield 0
            _add_to_journals(space, readers[first : first + BATCH_SIZE], effect)
    if order.log_number:
        log = Thread(order.log_number, effect.revision, trimmed_revision=order.log_floor_revision)
        log.active_revision, log.messages_from = effect.arrival_revision, order.log_messages_from
        author_id = "" if message.content_type == CONTENT_TYPE_EVENT or message.system else message.sender_id
        for first in range(0, len(readers), BATCH_SIZE):
            for user_id in readers[first : first + BATCH_SIZE]:
                history.extend_view(space, user_id, message.group_id, log, user_id == author_id)
                if user_id == author_id:
                    space.note_own_write(user_id, message.sender_device_id, message.message_id)
            yield 0


def _resolve_targets(
    space: UserSpace, user_ids: Sequence[str], effect: Effect
) -> tuple[list[str], list[Device]]:
    """Returns the users that receive a message, and the devices for which it is queued."""
    message, order = effect.message, effect.body
    is_event, only_id = message.content_type == CONTENT_TYPE_EVENT, order.device_id
    readers: list[str] = []
    devices: list[Device] = []
    # The only events that honor blocks are read receipts, which a block of any scope hides.
    is_receipt = order.honors_blocks and is_event
    is_only_receipt = order.first_receipt_only and message.has_receipt  # no other one would replace it
    reads_blocks = order.honors_blocks and not is_event and not is_only_receipt
    for to in recipients(space.state, message, user_ids, reads_blocks):
        user_id = to.user_id
        if not (
            blocks.is_between(space.foreign, message.sender_id, user_id) if is_receipt else to.is_blocking
        ):
            readers.append(user_id)
            unqueued = (
                _unqueued_devices(space, user_id, is_receipt) if is_receipt or message.read_revision else ()
            )
            marked = delivery_markers.record(space, user_id, effect) if order.conversations else ()
            for device_id in to.device_ids:
                if device_id in unqueued:  # the marker and the journal hold the receipt
                    space.touched.receipts.append(((user_id, device_id), message.encoded))
                elif device_id not in marked and (not only_id or device_id == only_id):
                    devices.append((user_id, device_id))
        elif to.is_blocking:
            _record_blocked(space, user_id, message, (effect.revision, effect.clock_ms))
    if (
        effect.is_delayed
        and message.group_id
        and space.clock_ms - effect.clock_ms > outcomes.LATE_MS
        and not only_id
    ):
        _record_late(space, readers, effect)
    if is_event and not effect.is_delayed:
        space.looked_at += len(devices)
    return readers, devices


def _unqueued_devices(space: UserSpace, user_id: str, is_receipt: bool) -> Sequence[str]:
    """Returns the devices that get a `read` event only if they are connected. The user's own event also
    updates the notifications of an unreachable device, which needs its queue."""
    user = space.get(keys.user_key(user_id)) or b""
    if is_receipt:
        return unqueued_receipt_devices(user)
    return [
        each
        for each in receipt_options(user)[0]
        if queues.find(space.state, user_id, each).push in (push_feed.NO_TOKEN, push_feed.ONLINE)
    ]
