"""Sending: to all devices of a user, or of every member of a group, as one change of the state.

Whatever decides about a message is looked at here, at its own place in the log: who the members are and what
devices they have, who has blocked whom, and which queues are full. A block comes last and changes nothing of
what a sender is answered: whoever is blocked is refused for the same reasons as everybody else, and else gets
an answer that looks the same and has a revision of its own.
"""

from __future__ import annotations

from kvraft.api.limits import AHEAD_MS_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import Effect
from kvraft.machine.plain import Outgoing, outgoing
from kvraft.machine.results import Failed
from kvraft.machine.send_result import SendResult, accepted
from kvraft.machine.users import (
    collapse_keys,
    device_payloads,
    history,
    history_rows,
    letters,
    lookups,
    media_shares,
    outbox,
    queues,
)
from kvraft.machine.users.functions import Steps, does
from kvraft.machine.users.open_queue import OpenQueue
from kvraft.machine.users.sent import Memory
from kvraft.machine.users.space import UserSpace
from kvraft.machine.work import QUEUE_WORK
from kvraft.v1 import message_pb2

FULL_RESULTS_MAX = 100
"""Devices of a group whose full queues an answer names."""


_QUEUED, _SCHEDULED = message_pb2.SEND_OUTCOME_QUEUED, message_pb2.SEND_OUTCOME_SCHEDULED
_BLOCKED, _NO_RECIPIENTS = message_pb2.SEND_OUTCOME_BLOCKED, message_pb2.SEND_OUTCOME_NO_RECIPIENTS

_Times = tuple[int, int]
"""When a message is queued (0: now) and when it expires (0: after the default time), by replicated time."""


@does("send_message")
def send(space: UserSpace, request: message_pb2.SendMessageRequest) -> SendResult | Failed | Steps:
    """Queues a message, or answers what it was answered before."""
    message = outgoing(request.message)
    message.keep_history, message.copy_to_sender = request.keep_history, request.copy_to_sender
    payloads = request.device_payloads
    memory = Memory(space, device_payloads.combined(message, payloads) if payloads else message)
    known = memory.answer()
    if known is not None:
        return known
    times = _times(request, space.clock_ms)
    if times is None:
        return Failed(Reason.TIME_NOT_AHEAD)
    if (refusal := media_shares.refusal(space, message)) is not None:
        return refusal
    collapse_key = request.collapse_key and collapse_keys.stored(space, request)
    if message.group_id:
        return _send_to_group(space, message, memory, times, collapse_key)
    if payloads:
        result = _send_to_devices(space, message, device_payloads.by_device(payloads), times, collapse_key)
        if isinstance(result, SendResult):
            media_shares.attach(space, message)
            memory.remember(result)
        return result
    return _send_to_user(space, message, memory, times, collapse_key)


def send_plain(space: UserSpace, message: Outgoing) -> SendResult | Failed:
    """Like `send`, for a message to a user without times or collapse key."""
    memory = Memory(space, message)
    known = memory.answer()
    return _send_to_user(space, message, memory, (0, 0), "") if known is None else known


def _send_to_user(
    space: UserSpace, message: Outgoing, memory: Memory, times: _Times, collapse_key: str
) -> SendResult | Failed:
    if space.shards is not None and (refused := _prepare_for_sender(space, message)) is not None:
        return refused
    size_bytes = queues.size_of(message)
    addressed = letters.address(space, message, size_bytes)
    if isinstance(addressed, Failed):
        return addressed
    accepting, full, blocking = addressed
    if blocking:
        full = []  # what else the queues are like is nothing of the sender's
    elif not accepting:
        return Failed(Reason.QUEUE_FULL)
    outcome = _BLOCKED if blocking else _SCHEDULED if times[0] else _QUEUED
    result = accepted(outcome, space.revision, space.clock_ms, len(accepting))
    if accepting:
        entry = letters.new_entry(space, message, len(accepting), times, collapse_key)
        seqs = letters.enqueue(entry, accepting, times[0])
        # Who the user is need not be remembered: the message says it, whenever it comes.
        for position, queue in enumerate(accepting):
            result.add_device(queue.device_id, seqs[position])
    for queue in full:
        result.add_device(queue.device_id, None)
    if message.copy_to_sender and message.sender_id != message.user_id:
        letters.copy_to_sender(space, message, "", times, collapse_key)
    if message.keep_history:
        _keep(space, message, blocking > 0)
    if message.media is not None:
        media_shares.attach(space, message)
    memory.remember(result)
    return result


def _send_to_devices(
    space: UserSpace,
    message: Outgoing,
    payloads: dict[lookups.Device, bytes],
    times: _Times,
    collapse_key: str,
) -> SendResult | Failed:
    """Like `_send_to_user`, with a payload for each device."""
    to = lookups.participants(space.state, message)
    if isinstance(to, Failed):
        return to
    user_id, device_ids, is_blocking = to[0]
    stale = device_payloads.mismatch(
        space.foreign, payloads, user_id, message.sender_id, message.sender_device_id
    )
    message.copy_to_sender = True
    if refused := stale or (space.shards and _prepare_for_sender(space, message)):
        return refused
    copies = {device: device_payloads.with_payload(message, payload) for device, payload in payloads.items()}
    opened = [OpenQueue(space, user_id, device_id) for device_id in device_ids]
    accepting = [each for each in opened if each.has_room(queues.size_of(copies[user_id, each.device_id]))]
    if not accepting:
        return Failed(Reason.QUEUE_FULL)
    outcome = _BLOCKED if is_blocking else _SCHEDULED if times[0] else _QUEUED
    result = accepted(outcome, space.revision, space.clock_ms, 0 if is_blocking else len(accepting))
    for queue in () if is_blocking else opened:
        seq = None
        if queue in accepting:
            entry = letters.new_entry(space, copies[user_id, queue.device_id], 1, times, collapse_key)
            (seq,) = letters.enqueue(entry, [queue], times[0])
        result.add_device(queue.device_id, seq)
    for (owner_id, device_id), copy in copies.items():
        if owner_id != user_id:
            letters.copy_to_sender(space, copy, device_id, times, collapse_key)
    if message.keep_history:
        _keep(space, message, is_blocking)
    return result


def _prepare_for_sender(space: UserSpace, message: Outgoing) -> Failed | None:
    """In a sharded cluster, checks that the sender's copies can be posted, and chooses the revision."""
    if message.keep_history and space.revision % 2 != (message.sender_id < message.user_id):
        # The two directions of a conversation are accepted by different cells, and must not share a revision.
        space.advance_to(space.revision + 1)
    has_copies = message.keep_history or message.copy_to_sender
    is_full = has_copies and outbox.is_full(space, message.user_id, outbox.to(message.sender_id))
    return Failed(Reason.OUTBOX_FULL) if is_full else None


def _keep(space: UserSpace, message: Outgoing, is_blocked: bool) -> None:
    """Appends a direct message to both sides of its conversation. A blocked sender keeps theirs."""
    if not is_blocked and message.sender_id != message.user_id:
        history.add_direct(space, message.user_id, message.sender_id, message.encoded, False)
    letters.keep_for_sender(space, message)


def _send_to_group(
    space: UserSpace, message: Outgoing, memory: Memory, times: _Times, collapse_key: str
) -> Steps:
    """Queues a message for a group in steps: a large one has thousands of queues."""
    size_bytes = queues.size_of(message)
    local, remote = letters.split_members(space, message.group_id)
    addressed = yield from letters.address_group(space, message, size_bytes, local)
    if isinstance(addressed, Failed):
        return addressed
    accepting, full, blocking = addressed
    if outbox.is_full(space, message.group_id, remote):
        return Failed(Reason.OUTBOX_FULL)
    if full and not accepting and not blocking and not remote:
        return Failed(Reason.QUEUE_FULL)
    outcome = _SCHEDULED if times[0] else _QUEUED
    if accepting:
        entry = letters.new_entry(space, message, len(accepting), times, collapse_key)
        for first in range(0, len(accepting), letters.BATCH_SIZE):
            letters.enqueue(entry, accepting[first : first + letters.BATCH_SIZE], times[0])
            yield letters.BATCH_SIZE * QUEUE_WORK  # index lookups, which are not counted as rows
    elif not remote:
        outcome = _BLOCKED if blocking else _NO_RECIPIENTS
    log = None
    if message.keep_history:
        to = lookups.participants(space.state, message, local)
        assert not isinstance(to, Failed), to
        readers = [user_id for user_id, _, blocks in to if not blocks or user_id == message.sender_id]
        log = yield from letters.keep_in_group(
            space, message.group_id, readers, history_rows.MESSAGE, message.encoded, message.sender_id
        )
    if remote:
        order = Effect.Enqueue(
            due_ms=times[0], expire_ms=times[1], collapse_key=collapse_key, honors_blocks=True
        )
        letters.post_message(space, message.group_id, remote, message.encoded, order, log)
    media_shares.attach(space, message)
    result = accepted(outcome, space.revision, space.clock_ms, len(accepting))
    memory.remember(result)
    for queue in full[:FULL_RESULTS_MAX]:
        result.add_device(queue.device_id, None, queue.user_id)
    return result


def _times(request: message_pb2.SendMessageRequest, clock_ms: int) -> _Times | None:
    """None: a time has passed, or is too far ahead."""
    due_ms = request.deliver_time.ToMilliseconds() if request.HasField("deliver_time") else 0
    if due_ms > clock_ms + AHEAD_MS_MAX:
        return None
    if due_ms <= clock_ms:
        due_ms = 0
    match request.WhichOneof("expiration"):
        case "ttl":
            return due_ms, (due_ms or clock_ms) + request.ttl.ToMilliseconds()
        case "expire_time":
            expire_ms = request.expire_time.ToMilliseconds()
            in_time = (due_ms or clock_ms) < expire_ms <= clock_ms + AHEAD_MS_MAX
            return (due_ms, expire_ms) if in_time else None
        case _:
            return due_ms, 0
