"""Purging empties a queue, or removes some of its scheduled messages. Its sequence numbers continue."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import QueueRemovalRow
from kvraft.machine import features
from kvraft.machine.results import Failed
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.registry import Steps, command
from kvraft.machine.users.core.rows import devices_of, has_device
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import dead_letters, locators, outcomes, queue_quotas, queue_removals, queues
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.machine.users.queues.queue_removals import Removal
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2


@command("purge_queue", work=queues.MESSAGES_MAX)
def purge(space: UserSpace, request: message_pb2.PurgeQueueRequest) -> Steps:
    """Deletes the queued and scheduled messages within the request's bounds, but not the dead letters."""
    if not has_device(space.state, request.user_id, request.device_id):
        return Failed(Reason.DEVICE_NOT_FOUND, name=request.device_id)
    queue = OpenQueue(space, request.user_id, request.device_id)
    row = queue.row
    end_seq, through_revision = row.next_seq, 0
    if request.before_seq and space.level >= features.BOUNDED_PURGES:
        end_seq = max(min(request.before_seq, row.next_seq), row.ack_floor + 1)
        through_revision = min(request.through_revision, space.revision)
    live, scheduled = row.live, row.scheduled
    yield queues.work_of(row)
    if queue_quotas.has_large_backlog(row):
        purged = max(0, live - (row.next_seq - end_seq))
        yield from _purge_in_background(space, queue, end_seq, through_revision)
        return message_pb2.PurgeQueueResponse(purged=purged, unscheduled=scheduled)
    seq = row.ack_floor + 1
    while (found := queues.first_from(space.state, queue.key, seq, end_seq)) is not None:
        if found[0] >= end_seq:
            break
        queue.discard(queue.take(*found), outcomes.PURGED)
        row.purged += 1
        seq = found[0] + 1
        yield 0
    for row_key, encoded in queues.rows_in_steps(space.state, *keys.scheduled_range(queue.key)):
        if not through_revision or EntryRow.decode(encoded).revision <= through_revision:
            queue.discard(queue.unschedule(row_key, encoded), outcomes.PURGED)
        yield 0
    purged, unscheduled = live - row.live, scheduled - row.scheduled
    if purged or unscheduled:
        queue.taken_through(end_seq - 1)
        if not row.live:
            queue.end_absence(announces=False)  # the next backlog begins another, with a new event
        if not (row.live or row.scheduled):
            # Only dead letters are left to expire.
            queue.set_deadline(dead_letters.expire(space, queue))
        queue.close()
    return message_pb2.PurgeQueueResponse(purged=purged, unscheduled=unscheduled)


def _purge_in_background(
    space: UserSpace, queue: OpenQueue, end_seq: int, through_revision: int
) -> Iterator[int]:
    """Hides the messages before `end_seq` from workers and pulls, and begins their removal. A
    `through_revision` of 0 covers all scheduled messages."""
    row = queue.row
    cause = QueueRemovalRow(purging={"device_id": queue.device_id}, through_revision=through_revision)
    row.purged_seq, row.leased_seq = max(row.purged_seq, end_seq - 1), max(row.leased_seq, end_seq - 1)
    queue.close()
    removal = Removal(space, queue.user_id, cause)
    ranges = [keys.entry_range(queue.key, row.ack_floor + 1, end_seq), keys.scheduled_range(queue.key)]
    yield from removal.visit(queue.device_id, ranges)
    removal.close(through_revision or space.revision)


queue_removals.declare("purging", lambda _space, _cause, entry, _message: entry.revision, outcomes.PURGED)


def cancellation_work(state: StateReader, user_id: str) -> int:
    """Returns the work to announce before `cancel_scheduled` (`registry.Steps`)."""
    rows = (queues.find(state, *device) for device in devices_of(state, user_id))
    return sum(queues.work_of(row) for row in rows if row.scheduled)


def cancel_scheduled(
    space: UserSpace, user_id: str, cause: QueueRemovalRow, origins: Sequence[bytes], through_revision: int
) -> Iterator[int]:
    """Removes the scheduled messages that match from all queues of a user, in steps. `origins` are distinct
    prefixes that cover their origins (`locators`)."""
    removal = Removal(space, user_id, cause)
    for device in devices_of(space.state, user_id):
        queue = keys.queue_key(*device)
        if not (row := queues.find_by_key(space.state, queue)).scheduled:
            continue
        # The index is used only if it covers all scheduled messages, and needs no more seeks than a scan has
        # rows.
        is_indexed = len(origins) <= row.scheduled == row.indexed and not space.is_spent
        indexed = (each for origin in origins for each in locators.scheduled(space.state, queue, origin))
        space.charge(len(origins) if is_indexed else 1)
        yield from removal.visit(device[1], [keys.scheduled_range(queue)], indexed if is_indexed else None)
    removal.close(through_revision)
