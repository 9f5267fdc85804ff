"""Chooses the device that a new one replaces when its user has too many.

Idle time alone would not do: a few logins from private windows are all more recent than a phone that was last
used an hour ago.

Only the end of a session records a time, and only from feature level 4. A device without one may have been
used before the upgrade, or may receive without a session. Its queue shows until when.
"""

from __future__ import annotations

from itertools import islice

from kvraft.api.limits import DAY_MS
from kvraft.machine import features
from kvraft.machine.users.accounts import prekeys
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import outcomes, push_feed, queue_quotas, queues
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.v1 import session_pb2
from kvraft.v1.message_pb2 import CONTENT_TYPE_EVENT, CONTENT_TYPE_RECEIPT

RECENT_MS = 7 * DAY_MS
REGULAR_MS = DAY_MS // 2
"""A device is in regular use if it was seen recently, and at least this long after its registration."""
ABSENT_MS = 2 * DAY_MS
"""Within this time, a device in daily use ends a session or acknowledges a message."""
_ENTRIES_READ_MAX = 16
_NOTICES = CONTENT_TYPE_EVENT, CONTENT_TYPE_RECEIPT

_LOGGED_OUT, _IDLE, _NOTIFIED = range(3)
"""In order of replacement. _NOTIFIED has a push token, and is not known to have been idle for long."""


def choose(space: UserSpace, user_id: str) -> session_pb2.Device | None:
    """Returns the device to replace: a logged-out one first, one with a push token last, and among equals the
    least recently active. Returns None if each is connected, in regular use, or recent and has a message
    that it could not read again."""
    found = find_user(space.state, user_id)
    assert found is not None, f"user {user_id!r} has devices and no row"
    user, recent_ms = found[0], revocations.now_ms(space) - RECENT_MS
    candidates = []
    for position, device in enumerate(user.devices):
        if space.get(keys.session_key(user_id, device.device_id)) is not None:
            continue
        if queue_quotas.has_large_backlog(queues.find(space.state, user_id, device.device_id)):
            continue
        create_ms, seen_ms = device.create_time.ToMilliseconds(), device.last_seen_time.ToMilliseconds()
        used_ms, may_be_in_use = (seen_ms, False) if seen_ms else _unrecorded_use(space, user_id, device)
        active_ms = max(create_ms, used_ms)
        has_token = push_feed.find(space.state, user_id, device.device_id) is not None
        if not has_token and max(user.revoke_time_ms, device.revoke_time.ToMilliseconds()) >= active_ms:
            rank = _LOGGED_OUT
        elif may_be_in_use or (seen_ms > recent_ms and seen_ms - create_ms >= REGULAR_MS):
            continue
        else:
            rank = _NOTIFIED if has_token and not 0 < seen_ms <= recent_ms else _IDLE
        candidates.append((rank, active_ms, position))
    keeps_messages = space.level >= features.REPLACEMENT_KEEPS_MESSAGES
    for _, active_ms, position in sorted(candidates):
        device = user.devices[position]
        is_recent = active_ms > recent_ms
        if not (keeps_messages and is_recent and _has_only_copy(space, user_id, device.device_id)):
            return device
    return None


def _has_only_copy(space: UserSpace, user_id: str, device_id: str) -> bool:
    """Returns whether a device's queue holds a message that history cannot replace. It replaces none for a
    device with prekeys, which decrypts only what its queue delivers."""
    key = keys.queue_key(user_id, device_id)
    queue = queues.find_by_key(space.state, key)
    if queue.scheduled or queue.dead_letters:
        return True
    decrypts = prekeys.exist(space.state, user_id, device_id)
    for _, row in space.state.scan(*keys.entry_range(key, queue.ack_floor + 1)):
        entry = EntryRow.decode(row)
        if entry.expire_ms <= space.clock_ms or (entry.is_redundant and not decrypts):
            continue
        if queues.message_of(space.state, entry).content_type not in _NOTICES:
            return True
    return False


def _unrecorded_use(space: UserSpace, user_id: str, device: session_pb2.Device) -> tuple[int, bool]:
    """Returns the latest time at which a device can have been used, and whether that may be daily."""
    key, absent_ms = keys.queue_key(user_id, device.device_id), space.clock_ms - ABSENT_MS
    queue = queues.find_by_key(space.state, key)
    rows = islice(space.state.scan(*keys.entry_range(key, queue.ack_floor + 1)), _ENTRIES_READ_MAX)
    entries = (EntryRow.decode(row) for _, row in rows)
    waiting_ms = next((each.accept_ms for each in entries if not each.was_scheduled), space.clock_ms)
    old_session_ms = min(waiting_ms, int.from_bytes(space.get(outcomes.START) or b""))
    # Expiry also empties the queue of an abandoned device.
    is_receiving = queue.acked > 0 and not queue.expired and waiting_ms > absent_ms
    was_regular = old_session_ms > max(absent_ms, device.create_time.ToMilliseconds() + REGULAR_MS)
    return waiting_ms if queue.acked else old_session_ms, is_receiving or was_regular
