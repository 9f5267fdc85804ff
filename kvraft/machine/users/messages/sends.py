"""Sending: to all devices of a user, or of every member of a group, as one change of the state.

Members, devices, blocks and full queues are evaluated at the message's position in the log. Blocks come last,
so a blocked sender is refused for the same reasons as any other, and otherwise gets a response that looks the
same and has its own revision.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial

from kvraft.api import media_uris
from kvraft.api.limits import AHEAD_MS_MAX
from kvraft.api.reasons import Reason
from kvraft.machine import features, work
from kvraft.machine.caller import END_USER
from kvraft.machine.plain import DEFAULT_TIMES, KEPT_COPY, Order, Outgoing, Recipient, Times, outgoing
from kvraft.machine.results import Failed
from kvraft.machine.send_result import SendResult, accepted
from kvraft.machine.users.accounts import dropped_messages, fanout
from kvraft.machine.users.changes import recording
from kvraft.machine.users.core import (
    calendar_time,
    channel_rows,
    effects,
    group_rows,
    keys,
    placement,
    policy,
    user_incarnations,
)
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.registry import Steps, command
from kvraft.machine.users.core.rows import Device
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import broadcasts, schedules
from kvraft.machine.users.history import delivery_markers, fullness, history, retention, sizes
from kvraft.machine.users.media import media_grants
from kvraft.machine.users.messages import device_payloads, disappearing, permissions
from kvraft.machine.users.messages.deduplication import SendRecord
from kvraft.machine.users.messages.recipients import estimate, recipients
from kvraft.machine.users.queues import collapse_keys, outcomes, queues
from kvraft.machine.users.queues.open_queue import DEFAULT_TTL_MS, OpenQueue, enqueue, new_entry
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

FULL_RESULTS_MAX = 100
"""The maximum number of full queues that the response to a group message lists."""

_QUEUED, _SCHEDULED = message_pb2.SEND_OUTCOME_QUEUED, message_pb2.SEND_OUTCOME_SCHEDULED
_BLOCKED, _NO_RECIPIENTS = message_pb2.SEND_OUTCOME_BLOCKED, message_pb2.SEND_OUTCOME_NO_RECIPIENTS
_PLAIN_COPY = Order()


def _file_of(request: message_pb2.SendMessageRequest) -> tuple[str, str] | None:
    """Returns the user ID and media ID of a request's file, if it is stored in kvraft."""
    return media_uris.parse(request.message.media.uri) if request.message.HasField("media") else None


def _has_copies(request: message_pb2.SendMessageRequest) -> bool:
    """Returns whether a direct message is also stored with its sender."""
    has_option = request.keep_history or request.copy_to_sender or bool(request.device_payloads)
    return has_option and not request.message.group_id


def _reads(request: message_pb2.SendMessageRequest) -> Callable[[StateReader], None] | None:
    """A send is applied in its destination's cell. This reads the rows that it needs of the sender, the
    file's owner and the scope's group."""
    sender_id, file = request.message.sender_id, _file_of(request)

    def read(state: StateReader) -> None:
        state.get(user_incarnations.key(sender_id))
        if request.device_payloads:
            state.get(keys.user_key(sender_id))
        if request.keep_history and not request.message.group_id:
            sizes.usage(state, keys.user_key(sender_id))
        if request.directory_version:
            device_payloads.version_for(state, request.message)
        if file is not None:
            media_grants.reader_floor(state, sender_id)
            media_grants.readable(state, *file, sender_id)
        if request.message.scope_group_id:
            permissions.scope_refusal(state, request.message, features.LATEST)

    has_direct_version = request.directory_version and not request.message.group_id
    has_reads = file is not None or has_direct_version or request.message.scope_group_id
    return read if has_reads or _has_copies(request) else None


def _optional_reads(request: message_pb2.SendMessageRequest) -> Callable[[StateReader], object] | None:
    """A group message with a file reads its members' blocks. If a cell is unavailable, downloads check them
    instead."""
    has_group_file = request.message.group_id and _file_of(request)
    return partial(media_grants.group_blockers, message=request.message) if has_group_file else None


def _follows(request: message_pb2.SendMessageRequest) -> Iterator[tuple[str, str]]:
    """A reply must not overtake the recipient's own copy of the message that it replies to. A forward must
    not overtake the grant by which its sender can read the file."""
    message = request.message
    if not message.group_id:
        yield message.sender_id, message.user_id
    if (file := _file_of(request)) is not None:
        yield message.sender_id, file[0]


def _awaits(state: StateReader, request: message_pb2.SendMessageRequest) -> list[str]:
    """The sender must see their own copy and history entry, and the recipients must have access to the
    file."""
    if _file_of(request) is not None:
        owner_ids = map(keys.owner_of_row, media_grants.linked_files(state, request.message)[1])
        return [request.message.sender_id, *owner_ids]
    return [request.message.sender_id] if request.keep_history or _has_copies(request) else []


@command(
    "send_message",
    work=lambda state, request: estimate(state, request.message.group_id),
    reads=_reads,
    optional_reads=_optional_reads,
    follows=_follows,
    awaits=_awaits,
)
def send(space: UserSpace, request: message_pb2.SendMessageRequest) -> SendResult | Failed | Steps:
    """Queues a message, or returns its earlier result if it is a retry."""
    message = outgoing(request.message)
    message.keep_history, message.copy_to_sender = request.keep_history, request.copy_to_sender
    message.first_receipt_only = request.first_receipt_only
    payloads = request.device_payloads
    record = SendRecord(space, device_payloads.combined(message, payloads) if payloads else message)
    # First, so that a retry gets its original result even if the send would be refused by now.
    if (earlier := record.answer()) is not None:
        return earlier
    if (
        message.scope_group_id
        and (refusal := permissions.scope_refusal(space.foreign, message, space.level)) is not None
    ):
        return refusal
    times = _times(request, space)
    if times is None:
        return Failed(Reason.TIME_NOT_AHEAD)
    if (refusal := media_grants.prepare(space, message, times)) is not None:
        return refusal
    times = disappearing.stamp(space, message, times)
    collapse_key = request.collapse_key and collapse_keys.stored(space, request)
    given = None
    if payloads or request.directory_version:
        found = device_payloads.resolve(space.foreign, request.message, payloads, request.directory_version)
        if isinstance(found, Failed):
            # A sender who may not write here must not learn the devices.
            return _refusal(space, message) or found
        given = found
    if message.group_id:
        send_to = _post if channel_rows.is_channel(space.state, message.group_id) else _send_to_group
        return send_to(space, message, record, times, collapse_key)
    return _send_to_user(space, message, record, times, collapse_key, given)


def _refusal(space: UserSpace, message: Outgoing) -> Failed | None:
    """Returns why a message cannot be sent to any devices."""
    to = permissions.refusal(space.state, message, space.clock_ms) or recipients(space.state, message, [])
    return to if isinstance(to, Failed) else None


def send_plain(space: UserSpace, message: Outgoing) -> SendResult | Failed:
    """Like `send`, for a message to a user without times or collapse key."""
    record = SendRecord(space, message)
    if (earlier := record.answer()) is not None:
        return earlier
    return _send_to_user(space, message, record, disappearing.stamp(space, message, DEFAULT_TIMES), "", None)


def _send_to_user(  # noqa: PLR0917 - compiled functions cannot have keyword-only parameters
    space: UserSpace,
    message: Outgoing,
    record: SendRecord,
    times: Times,
    collapse_key: str,
    payloads: dict[Device, bytes] | None,
) -> SendResult | Failed:
    """Queues a direct message, and adds the sender's copies, the history, the file grant and the change
    event. Every refusal precedes the first write, because there is no rollback."""
    user_id, sender_id = message.user_id, message.sender_id
    if (refused := permissions.refusal(space.state, message, space.clock_ms)) is not None:
        return refused
    found = recipients(space.state, message)
    if not (isinstance(found, Failed) or found[0].device_ids or (message.keep_history and not times.due_ms)):
        found = Failed(Reason.USER_NOT_FOUND, name=user_id)  # an imported user has no queue to hold it
    if message.silent and user_id == sender_id and not isinstance(found, Failed):
        found = fanout.recipients(space.state, message, (user_id,))  # without the sending device
    if payloads:  # they include those for the sender's other devices
        message.copy_to_sender = True
    if placement.is_sharded(space) and (refused := _prepare_for_sender(space, message)) is not None:
        return refused
    if isinstance(found, Failed):
        return found
    if message.keep_history and (refused := _history_refusal(space, message)) is not None:
        return refused
    (to,) = found
    queued_times = _limited_to_retention(space, message, times) if message.keep_history else times
    queued = delivery_markers.with_receipt_time(space, message) if message.silent else message
    if payloads:
        result = _queue_payloads(space, queued, to, queued_times, collapse_key, payloads)
    else:
        result = _queue(space, queued, to, queued_times, collapse_key)
    if result is None:
        return Failed(Reason.QUEUE_FULL)
    has_copy = message.copy_to_sender and sender_id != user_id
    has_options = payloads or collapse_key or times.due_ms or times.expire_ms
    is_merged = has_copy and not has_options and _merges_copy(space, message)
    if has_copy and not is_merged:
        _copy_to_sender(space, message, payloads, times, collapse_key)
    if message.keep_history:
        if message.media is not None:
            media_grants.attach_early(space, message, found)
        _add_to_histories(space, message, to.is_blocking, is_merged)
    if message.media is not None:
        media_grants.attach(space, message, found)
    recording.sent(space, message, to.is_blocking, times.expire_ms)
    if queued_times is not times:
        # With an expiry, the record shows an edit that the message had history, even once that is gone.
        times = Times(times.due_ms, times.expire_ms or space.clock_ms + DEFAULT_TTL_MS)
    record.remember(result, times)
    return result


def _history_refusal(space: UserSpace, message: Outgoing) -> Failed | None:
    """Returns the refusal of a message that exceeds a history quota. It does not depend on blocks."""
    return fullness.refusal(space, message.sender_id, message.user_id, message.group_id, len(message.encoded))


def _limited_to_retention(space: UserSpace, message: Outgoing, times: Times) -> Times:
    """Limits the expiry of a message with history to the `max_age` of its destination."""
    if space.level < features.MESSAGE_LIFETIME:
        return times
    age_ms = retention.max_age_ms(space, message.user_id, message.group_id)
    expire_ms = retention.queue_expiry(times.expire_ms, space.clock_ms, age_ms)
    return (
        times if expire_ms == times.expire_ms or policy.is_legacy(space) else Times(times.due_ms, expire_ms)
    )


def _queue(
    space: UserSpace, message: Outgoing, to: Recipient, times: Times, collapse_key: str
) -> SendResult | None:
    """Queues a message for its recipient's devices. Returns None if it can be stored nowhere."""
    size_bytes = queues.size_of(message)
    accepting: list[OpenQueue] = []
    full: list[OpenQueue] = []
    is_job = _is_job(space, message)
    for device_id in to.device_ids:
        queue = OpenQueue(space, to.user_id, device_id)
        if is_job:
            has_room = queue.admits_from_service(message, size_bytes)
        else:
            has_room = queue.admits(message, size_bytes)
        (accepting if has_room else full).append(queue)
    if full and not accepting and not _needs_no_queue(space, message):
        return None
    # After the check for room, so that QUEUE_FULL does not reveal a block.
    if to.is_blocking:
        return _blocked(space, message, to, full)
    result = accepted(_SCHEDULED if times.due_ms else _QUEUED, space.revision, space.clock_ms, len(accepting))
    is_redundant = bool(message.keep_history) and not collapse_key and space.level >= features.ABSENT_DEVICES
    needing: list[OpenQueue] = []
    for queue in accepting:
        if is_redundant and queue.omits(message):
            result.add_device(queue.device_id, 0)
        else:
            needing.append(queue)
    if needing:
        entry = new_entry(space, message, len(needing), times, collapse_key)
        entry.is_redundant = is_redundant
        seqs = enqueue(entry, needing, times.due_ms)
        for position, queue in enumerate(needing):
            result.add_device(queue.device_id, seqs[position])
    for queue in full:
        queue.drop(message, space.revision, space.clock_ms, message.keep_history)
        result.add_device(queue.device_id, None)
    return result


def _is_job(space: UserSpace, message: Outgoing) -> bool:
    """Returns whether a direct message is a job for the devices that are job queues (`queue_quotas`)."""
    if message.sender_device_id or message.keep_history or space.level < features.JOB_QUEUES:
        return False
    return not space.space.caller.name.startswith(END_USER)


def _blocked(space: UserSpace, message: Outgoing, to: Recipient, full: list[OpenQueue]) -> SendResult:
    """Records a blocked message and returns its result. It names the full queues only for a silent message,
    whose response always lists them."""
    devices = [(to.user_id, each) for each in to.device_ids]
    outcomes.add_blocked_direct(space, devices, message)
    if not message.silent:
        dropped_messages.record(space, to.user_id, message.sender_id, "", space.revision)
    result = accepted(_BLOCKED, space.revision, space.clock_ms, 0)
    for queue in full if message.silent else ():
        result.add_device(queue.device_id, None)
    return result


def _needs_no_queue(space: UserSpace, message: Outgoing) -> bool:
    """Returns whether the devices can read a message from history instead."""
    return message.keep_history and not policy.is_legacy(space)


def _queue_payloads(  # noqa: PLR0917
    space: UserSpace,
    message: Outgoing,
    to: Recipient,
    times: Times,
    collapse_key: str,
    payloads: dict[Device, bytes],
) -> SendResult | None:
    """Like `_queue`, with a payload for each device. History does not keep those, so one must fit."""
    copies = {
        OpenQueue(space, to.user_id, each): _for_device(message, payloads, to.user_id, each)
        for each in to.device_ids
        if (to.user_id, each) in payloads
    }
    accepting = [queue for queue, copy in copies.items() if queue.admits(copy, queues.size_of(copy))]
    if copies and not accepting:
        return None
    if to.is_blocking:
        return _blocked(space, message, to, [each for each in copies if each not in accepting])
    result = accepted(_SCHEDULED if times.due_ms else _QUEUED, space.revision, space.clock_ms, len(accepting))
    for queue, copy in copies.items():
        seq = None
        if queue in accepting:
            (seq,) = enqueue(new_entry(space, copy, 1, times, collapse_key), [queue], times.due_ms)
        else:
            queue.drop(copy, space.revision, space.clock_ms, message.keep_history)
        result.add_device(queue.device_id, seq)
    return result


def _for_device(
    message: Outgoing, payloads: dict[Device, bytes] | None, user_id: str, device_id: str
) -> Outgoing:
    """Returns the message with a device's own payload, if the request has payloads by device."""
    return device_payloads.with_payload(message, payloads[user_id, device_id]) if payloads else message


def _prepare_for_sender(space: UserSpace, message: Outgoing) -> Failed | None:
    """In a sharded cluster, checks that the sender's copies can be posted, and chooses the revision."""
    needs_own_revision = message.keep_history or space.level >= features.MESSAGE_ROLES
    if needs_own_revision and space.revision % 2 != (message.sender_id < message.user_id):
        # The two directions of a conversation are accepted by different cells, and must not share a revision.
        space.advance_to(space.revision + 1)
    has_copies = message.keep_history or message.copy_to_sender
    is_full = has_copies and Route(space, message.user_id, (message.sender_id,)).is_full()
    return Failed(Reason.OUTBOX_FULL) if is_full else None


def _knows_sender(space: UserSpace, message: Outgoing) -> bool:
    """Returns whether the command can read the sender's incarnation. A node attaches no rows for a sender in
    its own cell, who may have moved away since."""
    return space.foreign_revision > 0 or placement.serves(space, message.sender_id)


def _copy_to_sender(
    space: UserSpace,
    message: Outgoing,
    payloads: dict[Device, bytes] | None,
    times: Times,
    collapse_key: str,
) -> None:
    """Queues a direct message for its sender's other devices."""
    # The same key to different recipients must not collapse in these queues.
    own_key = collapse_key and collapse_keys.internal("copy", message.user_id, collapse_key)
    is_kept = bool(message.keep_history) and space.level >= features.MESSAGE_LIFETIME
    for owner_id, device_id in payloads or [(message.sender_id, "")]:
        if owner_id == message.sender_id:
            order = KEPT_COPY if is_kept else _PLAIN_COPY
            if times.due_ms or times.expire_ms or own_key or device_id:
                order = Order(
                    due_ms=times.due_ms, expire_ms=times.expire_ms, collapse_key=own_key, device_id=device_id
                )
                order.is_kept = is_kept
            effect = Effect(space, "enqueue", order, _for_device(message, payloads, owner_id, device_id))
            effect.knows_owners = _knows_sender(space, message)
            effects.send(space, message.user_id, (owner_id,), effect)


def _merges_copy(space: UserSpace, message: Outgoing) -> bool:
    """Returns whether a sender's copy without options can share the outbox entry of their history."""
    is_possible = (
        message.keep_history and message.media is None and space.level >= features.MERGED_SENDER_EFFECTS
    )
    return is_possible and not placement.serves(space, message.sender_id)


def _add_to_histories(space: UserSpace, message: Outgoing, is_blocked: bool, has_copy: bool) -> None:
    """Appends a direct message to both sides of its conversation. A blocked sender keeps theirs."""
    effect = Effect(space, "keep_for_sender", True, message)
    effect.knows_owners, effect.has_copy = _knows_sender(space, message), has_copy
    if not is_blocked and message.sender_id != message.user_id:
        history.add_direct(space, message.user_id, message.sender_id, effect, is_own=False)
    effects.send(space, message.user_id, (message.sender_id,), effect)


def _send_to_group(
    space: UserSpace, message: Outgoing, record: SendRecord, times: Times, collapse_key: str
) -> Steps:
    """Queues a message for a group in steps: a large one has thousands of queues."""
    if (refused := permissions.refusal(space.state, message, space.clock_ms)) is not None:
        return refused
    if message.keep_history and (refused := _history_refusal(space, message)) is not None:
        return refused
    yield 0  # the list of members may take 60 uncached pages
    route = Route(space, message.group_id, group_rows.member_ids(space.state, message.group_id))
    to = yield from _local_members(space, message, route.local)
    if isinstance(to, Failed):
        return to
    devices = [(each.user_id, device_id) for each in to for device_id in each.device_ids]
    yield work.ahead_for_queues(len(devices))
    space.looked_at += 2 * len(to) + len(devices)
    with_room, full = yield from fanout.open_for(space, devices, message)
    if route.is_full():
        return Failed(Reason.OUTBOX_FULL)
    pending = route.remote_count()
    omitted = _omit_blockers(space, message, route) if pending and message.attachment is not None else []
    if full and not with_room and not pending and not _needs_no_queue(space, message):
        return Failed(Reason.QUEUE_FULL)
    # After the checks for room, so that no refusal reveals a block.
    blockers = {each.user_id for each in to if each.is_blocking}
    accepting = [each for each in with_room if each.user_id not in blockers] if blockers else with_room
    queued_times = _limited_to_retention(space, message, times) if message.keep_history else times
    order = Order(
        due_ms=times.due_ms, expire_ms=queued_times.expire_ms, collapse_key=collapse_key, honors_blocks=True
    )
    order.first_receipt_only = message.first_receipt_only
    effect = Effect(space, "enqueue", order, message)
    readers = [each.user_id for each in to if not each.is_blocking]
    dropping = [each for each in full if each.user_id not in blockers]
    effect.prepared = readers, accepting, dropping
    if message.keep_history:
        media_grants.attach_early(space, message, to)
        history.add_to_group(space, effect)
    yield from route.send(effect)
    if blockers or omitted:
        yield from _record_blocks(space, effect, sorted(blockers), omitted)
    if times.due_ms and not message.system:
        schedules.add(space, message.group_id, message.sender_id, times.due_ms)
    media_grants.attach(space, message, to)
    recording.sent(space, message, is_blocked=False, queue_expire_ms=times.expire_ms)
    outcome = _SCHEDULED if times.due_ms else _QUEUED
    if not accepting and not pending and not (dropping and _needs_no_queue(space, message)):
        outcome = _BLOCKED if with_room else _NO_RECIPIENTS
    result = accepted(outcome, space.revision, space.clock_ms, len(accepting))
    if pending and space.level >= features.DROP_COUNTS:
        result.add_pending_members(pending)
    # Before the full queues are added, because a stored result must not name users.
    record.remember(result, queued_times)
    for queue in full[:FULL_RESULTS_MAX]:
        result.add_device(queue.device_id, None, queue.user_id)
    return result


def _post(space: UserSpace, message: Outgoing, record: SendRecord, times: Times, collapse_key: str) -> Steps:
    """Appends a message to a channel's history and broadcasts. Only its sender receives it at once."""
    group_id = message.group_id
    if (refused := _refusal(space, message)) is not None:
        return refused
    if message.request_receipt or times.due_ms:
        return group_rows.unsupported("scheduled posts" if times.due_ms else "receipts")
    if message.keep_history and (refused := _history_refusal(space, message)) is not None:
        return refused
    if (refused := broadcasts.refusal(space, group_id)) is not None:
        return refused
    yield 0
    queued_times = _limited_to_retention(space, message, times) if message.keep_history else times
    order = Order(expire_ms=queued_times.expire_ms, collapse_key=collapse_key, honors_blocks=True)
    effect = Effect(space, "enqueue", order, message)
    media_grants.attach(space, message, ())
    if message.keep_history:
        history.add_to_group(space, effect)
    channel_rows.add_broadcast(space, group_id, effect)
    yield from broadcasts.catch_up(space, group_id, message.sender_id)
    recording.sent(space, message, is_blocked=False, queue_expire_ms=times.expire_ms)
    result = accepted(_QUEUED, space.revision, space.clock_ms, 0)
    record.remember(result, queued_times)
    return result


def _local_members(
    space: UserSpace, message: Outgoing, member_ids: Sequence[str]
) -> Generator[int, None, list[Recipient] | Failed]:
    """Like `recipients`, in steps, because each member's row may be uncached."""
    found = recipients(space.state, message, ())
    if not isinstance(found, Failed):
        for first in range(0, len(member_ids), fanout.BATCH_SIZE):
            yield fanout.BATCH_SIZE if first else work.ahead_for_queues(len(member_ids))
            found += fanout.recipients(space.state, message, member_ids[first : first + fanout.BATCH_SIZE])
    return found


def _omit_blockers(space: UserSpace, message: Outgoing, route: Route) -> list[str]:
    """Takes the other cells' members who block the sender off the route of a file, and returns them. They get
    no access to the file, so a block that ends in transit must not let the message through."""
    if not media_grants.has_read_blocks(space):
        return []
    blockers = media_grants.group_blockers(space.foreign, message)
    omitted = [each for each in blockers if each not in route.local]
    route.omit(omitted)
    return omitted


def _record_blocks(space: UserSpace, sent: Effect, local: list[str], omitted: list[str]) -> Iterator[int]:
    """Records the blocks that a group message has met. Other cells record those that they apply."""
    if space.level >= features.OUTCOME_LOGS:
        yield from fanout.record_blocked(space, local, sent)
        message = sent.message
        ids = message_pb2.Message(
            message_id=message.message_id, sender_id=message.sender_id, group_id=message.group_id
        )
        yield from Route(space, message.group_id, omitted).send(Effect(space, "blocked", True, outgoing(ids)))


def _times(request: message_pb2.SendMessageRequest, space: UserSpace) -> Times | None:
    """Converts the request's times. Returns None if the expiry has passed, or a time is too far ahead."""
    clock_ms, due_ms = space.clock_ms, 0
    if request.HasField("deliver_time"):
        due_ms = calendar_time.deadline(space.state, clock_ms, request.deliver_time.ToMilliseconds())
    if due_ms > clock_ms + AHEAD_MS_MAX:
        return None
    if due_ms <= clock_ms:
        due_ms = 0
    match request.WhichOneof("expiration"):
        case "ttl":
            # The TTL of a scheduled message starts when it is due.
            return Times(due_ms, (due_ms or clock_ms) + request.ttl.ToMilliseconds())
        case "expire_time":
            expire_ms = calendar_time.deadline(space.state, clock_ms, request.expire_time.ToMilliseconds())
            in_time = (due_ms or clock_ms) < expire_ms <= clock_ms + AHEAD_MS_MAX
            return Times(due_ms, expire_ms) if in_time else None
        case _:
            return Times(due_ms, 0)
