"""The commands of push workers: leasing entries of the feed and acknowledging them."""

from __future__ import annotations

from collections.abc import Generator
from functools import partial
from itertools import islice

from kvraft.api.limits import PUSH_ENTRIES_MAX
from kvraft.machine import features, work
from kvraft.machine.users.core import placement
from kvraft.machine.users.core.registry import PLAIN_WORK, Steps, command
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.push import alerts, badges, old_tokens, push_tokens
from kvraft.machine.users.push.notifications import Notifications
from kvraft.machine.users.queues import push_feed, queues
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.machine.users.queues.push_feed import OpenPush
from kvraft.v1 import push_pb2

ENTRIES_DEFAULT = 100
LEASE_MS_DEFAULT = 30_000
CLAIM_WAIT_MS = 1_000
"""How long an entry waits while another cell decides on its old token."""


@command("lease_push_entries", work=PUSH_ENTRIES_MAX * PLAIN_WORK)
def lease(space: UserSpace, request: push_pb2.LeasePushEntriesRequest) -> Steps:
    """Leases the oldest entries. It leases fewer if their alerts take much work."""
    chosen = list(islice(push_feed.ready(space.state), request.max_entries or ENTRIES_DEFAULT))
    has_claims = bool(chosen) and space.level >= features.PUSH_OWNERSHIP
    yield work.ENDLESS if has_claims else len(chosen) * PLAIN_WORK
    if has_claims:
        for _, user_id, device_id in chosen:
            if old_tokens.claim(space, user_id, device_id):
                _delay(OpenPush(space, user_id, device_id))
            yield 0
        old_tokens.advance(space, chosen[0][1])
    response, lease_ms = push_pb2.LeasePushEntriesResponse(), request.lease_duration.ToMilliseconds()
    has_examined = False
    for _, user_id, device_id in chosen:
        # At least one entry is examined, so that every lease makes progress.
        if has_claims and has_examined and space.work > work.COMMAND_WORK_MAX:
            break
        push = OpenPush(space, user_id, device_id)
        if not (row := push.row).ready_ms:  # its claim has lost, or is pending
            continue
        has_examined = True
        queue = queues.find(space.state, user_id, device_id)
        push.hide(lease_ms or LEASE_MS_DEFAULT)
        row.lease_revision, row.leased_seq = space.revision, queue.next_seq - 1
        row.attempts += 1
        entry = response.entries.add(
            user_id=user_id,
            device_id=device_id,
            token=row.token if row.HasField("token") else None,
            voip_token=row.voip_token if row.HasField("voip_token") else None,
            lease_revision=space.revision,
            waiting_messages=queue.live,
            attempt=row.attempts,
        )
        entry.create_time.FromMilliseconds(row.create_ms)
        is_needed = yield from _fill(space, push, entry, request)
        if has_claims:
            row.last_attempt_ms, row.last_alerted = space.clock_ms, entry.HasField("alert")
            row.ClearField("last_outcome")
        if space.level >= features.DROPPED_PUSH_ENTRIES:
            row.last_dropped = not is_needed
            if row.last_dropped:
                del response.entries[-1]
                _complete(space, push, user_id, device_id)
        push.close()
        yield 0
    return response


def _fill(
    space: UserSpace, push: OpenPush, entry: push_pb2.PushEntry, request: push_pb2.LeasePushEntriesRequest
) -> Generator[int, None, bool]:
    """Sets the badge count and the alert of an entry, in steps. Returns whether it is to be sent."""
    row, has_options = push.row, space.level >= features.PUSH_PER_CONVERSATION
    if space.level >= features.PUSH_OWNERSHIP:
        muted_at_ms = space.clock_ms if has_options and request.badge_excludes_muted else None
        for step in badges.count(space.state, entry, partial(placement.serves, space), muted_at_ms):
            space.looked_at += step
            yield 0
    if has_options and request.per_conversation:
        return (
            yield from Notifications(space, push).lease(entry, excludes_muted=request.badge_excludes_muted)
        )
    # Every node of 1.0 sets `per_conversation`, so the rest applies the leases of earlier releases.
    yield from alerts.fill(space, entry, row)
    is_needed = entry.HasField("alert") or not row.token.alerts_only
    if not is_needed:
        row.ClearField("notifications")
    elif row.HasField("notifications"):
        row.notifications.is_leased = False
    return is_needed


def _delay(push: OpenPush) -> None:
    """Hides an entry until its token's claim is decided, so that a token of another device gets no
    notification."""
    if push.row.ready_ms:
        push.hide(CLAIM_WAIT_MS)
        push.close()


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
        if space.level >= features.PUSH_OWNERSHIP:
            push.row.last_outcome = result.outcome or push_pb2.PUSH_OUTCOME_SENT
        if space.level >= features.DROPPED_PUSH_ENTRIES:
            push.row.last_dropped = result.dropped
        kind = result.token_kind or push_feed.ALERT
        if result.outcome == push_pb2.PUSH_OUTCOME_TOKEN_INVALID and push_feed.token_of(push.row, kind).token:
            _handle_invalid_token(space, push, kind)
            continue
        if result.outcome != push_pb2.PUSH_OUTCOME_RETRY:
            if push.row.notifications.is_leased:
                Notifications(space, push).acknowledge()
            else:
                push.row.ClearField("notifications")
            _complete(space, push, result.user_id, result.device_id)
        elif delay_ms := result.retry_delay.ToMilliseconds():
            push.hide(delay_ms)
        else:
            push.make_ready()
        push.close()
    return push_pb2.AcknowledgePushEntriesResponse(acknowledged=acknowledged)


def _handle_invalid_token(space: UserSpace, push: OpenPush, kind: int) -> None:
    """Deletes a token unless it was set during the lease. The entry returns if a token is left."""
    is_renewed = push_feed.registration_of(push.row, kind).is_renewed
    other_kind = push_feed.VOIP if kind == push_feed.ALERT else push_feed.ALERT
    if is_renewed or push_feed.token_of(push.row, other_kind).token:
        push.make_ready()
    if is_renewed:
        push.close()
    else:
        push_tokens.lose(space, push, kind, is_taken_over=False)


def _complete(space: UserSpace, push: OpenPush, user_id: str, device_id: str) -> None:
    """Completes a lease. The entry returns to the feed if messages have arrived since it was leased,
    or when the next notification is due."""
    push.row.notified_seq = push.row.leased_seq
    # A `synchronize` event that is not scanned yet needs the earlier revision.
    is_scanned = not push.row.notifications.is_behind
    if space.level >= features.PUSH_OWNERSHIP and is_scanned:
        push.row.notified_revision = push.row.lease_revision
    push.remove_entry()
    queue = OpenQueue(space, user_id, device_id)
    first_new = push.row.notified_seq + 1
    next_ms = Notifications(space, push).next_ms() if push.row.HasField("notifications") else 0
    if 0 < next_ms <= space.clock_ms or queues.first_from(
        space.state, queue.key, first_new, queue.row.next_seq
    ):
        push.make_ready()
    else:
        push.wake_at(next_ms)
        queue.row.push = push_feed.IDLE
        queue.close()
