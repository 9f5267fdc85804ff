"""The commands of push workers: leasing entries of the feed and acknowledging them."""

from __future__ import annotations

from itertools import islice

from kvraft.api.limits import PUSH_ENTRIES_MAX
from kvraft.machine.users.core import keys, placement
from kvraft.machine.users.core.registry import PLAIN_WORK, Steps, command
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.push import push_tokens
from kvraft.machine.users.queues import push_feed, queues
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.machine.users.queues.push_feed import OpenPush
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.v1 import message_pb2, push_pb2

ENTRIES_DEFAULT = 100
LEASE_MS_DEFAULT = 30_000
_ALERT_SEARCH_MAX = 100
"""Messages at the end of a queue that are searched for one to announce."""
_SILENT = (message_pb2.CONTENT_TYPE_RECEIPT, message_pb2.CONTENT_TYPE_EVENT)


@command("lease_push_entries", work=PUSH_ENTRIES_MAX * PLAIN_WORK)
def lease(space: UserSpace, request: push_pb2.LeasePushEntriesRequest) -> Steps:
    """Leases the oldest entries."""
    chosen = list(islice(push_feed.ready(space.state), request.max_entries or ENTRIES_DEFAULT))
    yield len(chosen) * PLAIN_WORK
    response = push_pb2.LeasePushEntriesResponse()
    for _, user_id, device_id in chosen:
        queue = queues.find(space.state, user_id, device_id)
        push = OpenPush(space, user_id, device_id)
        push.hide(request.lease_duration.ToMilliseconds() or LEASE_MS_DEFAULT)
        row = push.row
        row.lease_revision, row.leased_seq = space.revision, queue.next_seq - 1
        row.attempts += 1
        push.close()
        entry = response.entries.add(
            user_id=user_id,
            device_id=device_id,
            token=row.token,
            lease_revision=space.revision,
            waiting_messages=queue.live,
            attempt=row.attempts,
        )
        entry.create_time.FromMilliseconds(row.create_ms)
        _add_alert(space, entry, row.notified_seq)
        yield 0
    return response


def _add_alert(space: UserSpace, entry: push_pb2.PushEntry, after_seq: int) -> None:
    bounds = keys.entry_range(keys.queue_key(entry.user_id, entry.device_id), after_seq + 1)
    for _, row in islice(space.state.scan(*bounds, reverse=True), _ALERT_SEARCH_MAX):
        space.looked_at += 1
        message = queues.message_of(space.state, EntryRow.decode(row))
        if message.content_type not in _SILENT and message.sender_id != entry.user_id:
            alert = entry.alert
            alert.sender_id, alert.group_id = message.sender_id, message.group_id
            alert.content_type = message.content_type
            return


@command("acknowledge_push_entries", work=PUSH_ENTRIES_MAX * PLAIN_WORK)
def acknowledge(
    space: UserSpace, request: push_pb2.AcknowledgePushEntriesRequest
) -> push_pb2.AcknowledgePushEntriesResponse:
    """Applies the results whose lease is current."""
    acknowledged = 0
    for result in request.results:
        if not placement.serves(space, result.user_id):
            continue
        push = OpenPush(space, result.user_id, result.device_id)
        if not result.lease_revision or push.row.lease_revision != result.lease_revision:
            continue
        acknowledged += 1
        if result.outcome == push_pb2.PUSH_OUTCOME_TOKEN_INVALID:
            push_tokens.remove(space, result.user_id, result.device_id)
            continue
        if result.outcome != push_pb2.PUSH_OUTCOME_RETRY:
            _sent(space, push, result.user_id, result.device_id)
        elif delay_ms := result.retry_delay.ToMilliseconds():
            push.hide(delay_ms)
        else:
            push.make_ready()
        push.close()
    return push_pb2.AcknowledgePushEntriesResponse(acknowledged=acknowledged)


def _sent(space: UserSpace, push: OpenPush, user_id: str, device_id: str) -> None:
    push.row.notified_seq = push.row.leased_seq
    push.remove_entry()
    queue = OpenQueue(space, user_id, device_id)
    first_new = push.row.notified_seq + 1
    if queues.first_from(space.state, queue.key, first_new, queue.row.next_seq) is not None:
        push.make_ready()
    else:
        queue.row.push = push_feed.IDLE
        queue.close()
