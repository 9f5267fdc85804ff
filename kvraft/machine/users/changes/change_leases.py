"""The commands of change feed workers: leasing batches of events and acknowledging them."""

from __future__ import annotations

from itertools import islice

from kvraft.api.limits import CHANGE_EVENTS_MAX
from kvraft.api.reasons import Reason
from kvraft.machine import work
from kvraft.machine.results import Failed
from kvraft.machine.users.changes import change_rows, contents, subscriptions
from kvraft.machine.users.changes.change_rows import (
    BLOCKED,
    CONTENT_REMOVED,
    HAS_CONTENT,
    HAS_HISTORY,
    REDACTED,
    Entry,
)
from kvraft.machine.users.changes.partitions import Partition
from kvraft.machine.users.core import keys, placement, previews
from kvraft.machine.users.core.registry import PLAIN_WORK, Steps, command
from kvraft.machine.users.core.space import ROW_WORK, UserSpace
from kvraft.machine.users.history import history_rows
from kvraft.v1 import message_pb2
from kvraft.v1.message_pb2 import CHANGE_KIND_ERASURE, CHANGE_KIND_GAP, CHANGE_KIND_SEND

EVENTS_DEFAULT = 100
LEASE_MS_DEFAULT = 30_000
BYTES_MAX = 1 << 20
"""A lease takes no further event once it has this much."""


@command("lease_changes", work=CHANGE_EVENTS_MAX * ROW_WORK)
def lease(space: UserSpace, request: message_pb2.LeaseChangesCommand) -> Steps:
    """Leases the oldest events of the partitions that have waited longest."""
    subscription = subscriptions.find(space.state, request.subscription)
    if subscription is None:
        return Failed(Reason.SUBSCRIPTION_NOT_FOUND)
    events_left, bytes_left = request.max_events or EVENTS_DEFAULT, BYTES_MAX
    ready = placement.served(space.state).scan(*change_rows.pending_range(subscription.id, is_leased=False))
    head_keys = [change_rows.head_of_pending(row_key) for row_key, _ in islice(ready, events_left)]
    yield events_left * PLAIN_WORK if head_keys else 0
    result = message_pb2.LeaseChangesResult()
    for head_key in head_keys:
        if events_left <= 0 or bytes_left <= 0 or space.work > work.COMMAND_WORK_MAX:
            break
        partition = Partition(space, head_key)
        head = partition.head
        head.lease_revision, head.attempts = space.revision, head.attempts + 1
        partition.hide(request.lease_ms or LEASE_MS_DEFAULT)
        batch = result.batches.add(
            partition=placement.of_row(head_key), lease_revision=space.revision, attempt=head.attempts
        )
        bytes_left -= _fill(space, partition, batch, (events_left, bytes_left), subscription.include_payloads)
        events_left -= len(batch.events)
        partition.close()
        yield 0
    return result


def _fill(
    space: UserSpace,
    partition: Partition,
    batch: message_pb2.ChangeBatch,
    limits: tuple[int, int],
    include_payloads: bool,
) -> int:
    """Adds the gap and the first events of a partition, up to a count and a size. Returns their size."""
    head, (events_max, bytes_max), size_bytes = partition.head, limits, 0
    if head.lost():
        batch.events.add(kind=CHANGE_KIND_GAP, lost_events=head.lost()).time.FromMilliseconds(head.gap_ms)
    head.leased_through = head.first - 1
    erased = {user_id: left.last for _, user_id, left in partition.erasures()}
    for _, row in islice(partition.entries(head.first, head.last), events_max - len(batch.events)):
        if size_bytes >= bytes_max:
            break
        size_bytes += len(row)
        space.looked_at += 1
        head.leased_through += 1
        entry = contents.without_erased(change_rows.decode_entry(row), head.leased_through, erased)
        _add_event(space, batch, entry if include_payloads else contents.without_payload(entry))
    return size_bytes


def _add_event(space: UserSpace, batch: message_pb2.ChangeBatch, entry: Entry) -> None:
    event = batch.events.add()
    event.kind, event.revision = entry.kind, entry.revision  # type: ignore[assignment]
    event.time.seconds, event.time.nanos = entry.time_ms // 1_000, entry.time_ms % 1_000 * 1_000_000
    if entry.kind == CHANGE_KIND_ERASURE:
        event.erased_user_id = entry.body.decode()
    elif entry.kind == CHANGE_KIND_GAP:
        event.lost_events = int.from_bytes(entry.body)
    else:
        event.message.ParseFromString(entry.body)
        if entry.flags & HAS_CONTENT and _has_expired(space, entry, event.message):
            entry = contents.without_content(entry)
            event.message.ParseFromString(entry.body)
        flags = entry.flags
        event.has_history = bool(flags & HAS_HISTORY) and entry.kind == CHANGE_KIND_SEND
        event.blocked = bool(flags & BLOCKED)
        event.content_removed, event.redacted = bool(flags & CONTENT_REMOVED), bool(flags & REDACTED)


def _has_expired(space: UserSpace, entry: Entry, message: message_pb2.Message) -> bool:
    """Returns whether a message's time has passed, or the history no longer has it."""
    if 0 < entry.expire_ms <= space.clock_ms:
        return True
    if not entry.flags & HAS_HISTORY:
        return False
    if not message.group_id:
        return _has_left_both_sides(space, entry, message.sender_id, message.user_id)
    log = space.get(history_rows.group_log(message.group_id).thread())
    return log is None or entry.message_revision <= history_rows.decode_thread(log).floor_revision()


def _has_left_both_sides(space: UserSpace, entry: Entry, sender_id: str, user_id: str) -> bool:
    """A side in another cell cannot be read. The local one then decides, if it must have had the message."""
    sides = [(sender_id, user_id)] if entry.flags & BLOCKED else [(user_id, sender_id), (sender_id, user_id)]
    local = []
    for owner_id, peer_id in sides:
        if placement.serves(space, owner_id):
            log = history_rows.direct(owner_id, peer_id)
            if space.get(log.key(history_rows.ENTRY, entry.message_revision)) is not None:
                return False
            local.append(owner_id)
    return len(local) == len(sides) or any(
        space.get(keys.user_key(each)) is not None and not previews.of_user(space.state, each)
        for each in local
    )


@command("acknowledge_changes", work=CHANGE_EVENTS_MAX * ROW_WORK)
def acknowledge(space: UserSpace, request: message_pb2.AcknowledgeChangesRequest) -> Steps:
    """Applies the results whose lease is the latest of its partition, even if it has expired."""
    subscription = subscriptions.find(space.state, request.subscription)
    if subscription is None:
        return Failed(Reason.SUBSCRIPTION_NOT_FOUND)
    yield len(request.results) * PLAIN_WORK + CHANGE_EVENTS_MAX * ROW_WORK
    acknowledged = 0
    for result in request.results:
        if not placement.serves_shard(space, result.partition):
            continue
        partition = Partition(space, change_rows.head_key(subscription.id, result.partition))
        if not result.lease_revision or partition.head.lease_revision != result.lease_revision:
            continue
        acknowledged += 1
        if result.HasField("retry_delay"):
            partition.head.lease_revision = 0
            partition.hide(result.retry_delay.ToMilliseconds())
        else:
            partition.acknowledge()
        partition.close()
        yield 0
    return message_pb2.AcknowledgeChangesResponse(acknowledged=acknowledged)
