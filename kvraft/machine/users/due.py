"""Deadlines of queues: expires messages, enqueues scheduled ones and prunes those of absent devices.

Each queue has at most one row in the deadline index, at a lower bound of its next deadline. The leader
proposes an `expire` command when one has passed. The command decides what is due, by replicated time, in
index order and in bounded steps. Scheduled messages and those with a custom TTL are indexed by time within
their queue; those with the default TTL expire in queue order, so only the first matters. A send therefore
updates the index only for a new earliest deadline, and an acknowledgement never does: a deadline may turn out
to be stale.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice

from kvraft.api.limits import SYNCHRONIZE_EVENTS_MAX
from kvraft.machine import features, work
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import channel_rows, erasing, keys, timers
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import entries, history_rows, log_sweep
from kvraft.machine.users.messages import deduplication, scheduled
from kvraft.machine.users.queues import (
    absence,
    collapse_keys,
    dead_letters,
    due_index,
    missed,
    outcomes,
    queues,
)
from kvraft.machine.users.queues.open_queue import DEFAULT_TTL_MS, OpenQueue, set_expiry
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import CONTENT_TYPE_RECEIPT, Message

MESSAGES_AT_ONCE_MAX = 2_000
"""Messages that one command expires, enqueues or examines. Each queue also counts as one."""
QUEUE_MESSAGES_AT_ONCE_MAX = 200
"""Those of one queue, which is a step without a pause."""
SENT_AT_ONCE_MAX = 10_000
"""Deduplication records that one command deletes."""
_ESTIMATED_QUEUES_MAX = 8
"""With more due queues, a command pauses without reading their sizes."""
_PRUNE_COST = 4
"""The messages as which a pruned one counts, because it can rewrite one entry and remove another."""
_SCAN_WORK = 30
"""The cost of the range scans for one queue."""


@dataclass(slots=True)
class _Missed:
    """What has expired in one queue."""

    gaps: dict[missed.Conversation, missed.Gap] = field(default_factory=dict)
    """The `synchronize` events to append."""
    records: list[outcomes.Record] = field(default_factory=list)


def exists(state: StateReader, clock_ms: int, level: int) -> bool:
    """Returns whether a command at this feature level would find anything due."""
    first = next(due_index.until(state, clock_ms), None)
    return (
        first is not None
        or deduplication.has_forgettable(state, clock_ms)
        or revocations.has_expired(state, clock_ms)
        or timers.has_due(state, clock_ms)
        or log_sweep.is_pending(state, level)
        or erasing.next_user(state) is not None
    )


def work_ahead(space: UserSpace) -> int:
    """Returns the work to announce before `process` (`registry.Steps`)."""
    found = list(islice(due_index.until(space.state, space.clock_ms), _ESTIMATED_QUEUES_MAX + 1))
    has_broadcasts = any(channel_rows.busy(space.state))
    if len(found) > _ESTIMATED_QUEUES_MAX or has_broadcasts or erasing.next_user(space.state) is not None:
        return work.COMMAND_WORK_MAX
    of_queues = sum(queues.work_of(queues.find(space.state, *device)) for device in found)
    return of_queues + timers.has_due_in_background(space.state, space.clock_ms) * timers.BACKGROUND_WORK_MAX


def process(space: UserSpace) -> Iterator[int]:
    """Processes what is due, up to a bounded amount of work, in steps of one queue."""
    budget = MESSAGES_AT_ONCE_MAX
    devices = []
    for device in islice(due_index.until(space.state, space.clock_ms, queues.rows_in_steps), budget):
        devices.append(device)
        yield 0
    for user_id, device_id in devices:
        if budget <= 0 or space.is_spent:
            break
        share = min(budget, QUEUE_MESSAGES_AT_ONCE_MAX) if space.level >= features.BUDGETS else budget
        budget -= 1 + _process(space, OpenQueue(space, user_id, device_id), share)
        yield _SCAN_WORK
    deduplication.forget(space, SENT_AT_ONCE_MAX)
    revocations.sweep(space)
    yield from log_sweep.step(space)
    yield from timers.fire(space)


def _process(space: UserSpace, queue: OpenQueue, budget: int) -> int:
    """Processes what is due in a queue. Returns the number of messages examined."""
    spent = _queue_scheduled(space, queue, budget)
    more, absent_ms = _prune_if_absent(space, queue, budget - spent)
    spent += more
    expired = _Missed()
    spent += _expire_by_time(space, queue, budget - spent, expired)
    more, expire_ms = _expire_by_order(space, queue, budget - spent, expired)
    spent += more
    outcomes.append(space, (queue.user_id, queue.device_id), expired.records)
    for conversation, gap in expired.gaps.items():
        queue.append_synchronize(conversation, gap.after_revision, gap.lost_messages)
    # Otherwise the deadline stays in the past, so that the next command continues with this queue.
    if spent < budget:
        spent += queue.row.dead_letters if space.level >= features.MESSAGE_LIFETIME else 0
        first = [expire_ms, absent_ms, dead_letters.expire(space, queue), *_next_deadlines(space, queue)]
        queue.set_deadline(min([due_ms for due_ms in first if due_ms], default=0))
    queue.close()
    return spent


def _queue_scheduled(space: UserSpace, queue: OpenQueue, budget: int) -> int:
    """Appends the scheduled messages that are due, or discards those that were canceled. Returns their
    number."""
    rows = list(islice(space.state.scan(*keys.scheduled_range(queue.key, space.clock_ms)), budget))
    for row_key, encoded in rows:
        entry = queue.unschedule(row_key, encoded)
        if scheduled.is_cancelled(space, (queue.user_id, queue.device_id), entry):
            is_blocked = blocks.rejects(space.state, queue.user_id, queues.shared_message(space, entry))
            queue.discard(entry, outcomes.BLOCKED if is_blocked else outcomes.CANCELED)
            continue
        if space.clock_ms - entry.accept_ms > outcomes.FAR_AHEAD_MS:
            outcomes.add_entry(space, (queue.user_id, queue.device_id), entry, outcomes.QUEUED)
        entry.was_scheduled = space.level >= features.PUSH_OWNERSHIP
        if entry.collapse_key:
            sender_id = queues.shared_message(space, entry).sender_id
            entry.collapse_key = collapse_keys.of_sender(space, entry.collapse_key, sender_id)
        set_expiry(entry, space.clock_ms)
        queue.append(entry, entry.encode())
    return len(rows)


def _prune_if_absent(space: UserSpace, queue: OpenQueue, budget: int) -> tuple[int, int]:
    """Begins an absence that is due, and prunes the backlog. Returns the number of messages examined, and
    when to test for an absence again (0: with the next backlog)."""
    row, spent = queue.row, 0
    if not row.live or not absence.period_ms(space):
        return 0, 0
    if not row.absent_seq:
        start_ms = absence.start_ms(space, (queue.user_id, queue.device_id), row)
        if start_ms > space.clock_ms:
            return 0, start_ms
        queue.begin_absence()
    while spent < budget and (
        found := queues.first_from(space.state, queue.key, row.absent_seq, row.next_seq)
    ):
        queue.prune(*found)
        row.absent_seq = found[0] + 1
        spent += _PRUNE_COST
    return min(spent, budget), 0


def _expire_by_time(space: UserSpace, queue: OpenQueue, budget: int, expired: _Missed) -> int:
    """Expires the messages with a custom TTL."""
    rows = list(islice(space.state.scan(*keys.expiry_range(queue.key, space.clock_ms)), budget))
    for row_key, _ in rows:
        _, seq = keys.expiry_of_row(row_key)
        encoded = space.get(keys.entry_key(queue.key, seq))
        assert encoded is not None, f"message {seq} is in the expiry index, but missing"
        _expire(space, queue, (seq, encoded), expired)
    return len(rows)


def _expire_by_order(space: UserSpace, queue: OpenQueue, budget: int, expired: _Missed) -> tuple[int, int]:
    """Expires the messages with the default TTL. Returns the number examined, and the next such expiry (0 if
    there is none, or the budget ran out)."""
    row = queue.row
    spent = 0
    seq = max(row.default_from_seq, row.ack_floor + 1)
    while spent < budget:
        found = queues.first_from(space.state, queue.key, seq, row.next_seq)
        if found is None:
            row.default_from_seq = row.next_seq
            return spent, 0
        row.default_from_seq = found[0]
        entry = EntryRow.decode(found[1])
        # One with a custom TTL is left to `_expire_by_time`.
        if not entry.own_expiry:
            if entry.expire_ms > space.clock_ms:
                return spent, entry.expire_ms
            _expire(space, queue, found, expired)
        seq = found[0] + 1
        spent += 1
    row.default_from_seq = seq
    return spent, 0


def _expire(space: UserSpace, queue: OpenQueue, found: tuple[int, bytes], expired: _Missed) -> None:
    """Removes an expired message, and collects its outcome and what the device has missed."""
    entry, gaps = queue.take(*found), expired.gaps
    if space.level >= features.QUOTAS:
        message = queues.shared_message(space, entry)
        if outcomes.is_logged(queue.user_id, message):
            digest, outcome = outcomes.digest(queue.user_id, message), outcomes.of_expiry(entry, message)
            record = outcomes.Record(digest, entry.revision, entry.accept_ms, space.clock_ms, outcome)
            expired.records.append(record)
        if _leaves_gap(space, queue.user_id, entry, message):
            conversation, gap = _gap_of(space, queue.user_id, entry, message)
            if len(gaps) > SYNCHRONIZE_EVENTS_MAX:
                # One event for all conversations bounds the number of `synchronize` events.
                conversation = missed.ANY
            gaps[conversation] = gap.merged(gaps.get(conversation))
    queue.release(entry)
    queue.row.expired += 1


def _leaves_gap(space: UserSpace, user_id: str, entry: EntryRow, message: Message) -> bool:
    """Returns whether a device needs a `synchronize` event for an expired entry. It does not for a message
    with a TTL below the default, whose sender intends that it can be missed."""
    kind = message.event.WhichOneof("event")
    if message.content_type == CONTENT_TYPE_RECEIPT:
        return False
    # A redriven message has its own expiry, even if that was the default.
    has_waited = not entry.own_expiry or entry.expire_ms - entry.accept_ms >= DEFAULT_TTL_MS
    if has_waited and kind in (None, "edited") and space.level >= features.MISSED_MESSAGES:
        return True
    if message.HasField("disappear_time") or entry.is_expendable or (kind is None and entry.own_expiry):
        return False
    if message.silent or kind not in (None, "edited"):
        return True
    peer_id, group_id = missed.conversation_of(message, user_id)
    place = history_rows.group_view(user_id, group_id) if group_id else history_rows.direct(user_id, peer_id)
    return space.state.get(place.thread()) is not None


def _gap_of(
    space: UserSpace, user_id: str, entry: EntryRow, message: Message
) -> tuple[missed.Conversation, missed.Gap]:
    """Returns the content of the `synchronize` event for an expired entry."""
    is_counted = space.level >= features.MISSED_MESSAGES
    if is_counted and missed.is_request(entry):
        return missed.read_event(message)
    is_lost = is_counted and _is_lost(space.state, user_id, entry, message)
    gap = missed.Gap(missed.unaffected_revision(message, entry.revision), int(is_lost))
    return missed.affected_conversation(message, user_id), gap


def _is_lost(state: StateReader, user_id: str, entry: EntryRow, message: Message) -> bool:
    """Returns whether an entry is a visible message that history may lack. A group's log can be in another
    cell."""
    if message.HasField("event") or message.silent:
        return False
    peer_id, group_id = missed.conversation_of(message, user_id)
    if group_id:
        return not entry.is_redundant
    return entries.find(state, history_rows.direct(user_id, peer_id), entry.revision) is None


def _next_deadlines(space: UserSpace, queue: OpenQueue) -> tuple[int, int]:
    """Returns the earliest custom expiry and the earliest scheduled delivery, each 0 if there is none."""
    expiring = next(space.state.scan(*keys.expiry_range(queue.key)), None)
    scheduled = next(space.state.scan(*keys.scheduled_range(queue.key)), None)
    return (
        0 if expiring is None else keys.expiry_of_row(expiring[0])[0],
        0 if scheduled is None else keys.due_of_scheduled(scheduled[0]),
    )
