"""Holds: a user keeps access to a file while a device has yet to receive a message that has left the history.

An acknowledgement does not know about files, so a timer checks the user's queues, less and less often. After
the copy has gone, the hold lasts one more interval, in which the device can download the file.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvraft.internal.v1 import cell_pb2
from kvraft.internal.v1.media_row_pb2 import MediaHoldRow
from kvraft.machine.users.core import effects, keys, timers
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.row_kinds import Pass, Timer
from kvraft.machine.users.core.rows import devices_of
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.media import media_rows
from kvraft.machine.users.queues import missed, queues
from kvraft.machine.users.queues.queue_rows import EntryRow

FIRST_CHECK_MS, CHECK_MS_MAX = 10_000, 4 * 60 * 60 * 1_000
_ENTRIES_MAX = 32
"""The entries that are examined at the front of each queue."""
_REORDERING_MS = 60_000
"""How much newer than a message from another cell those before it in a queue are assumed to be, at most."""


@effects.handler("media_probe")
def _probe(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> None:
    """Gives a hold to each user who may still have the message queued, and releases the others at once."""
    body, released = effect.body, []
    for user_id in user_ids:
        row_key = media_rows.hold_key(user_id, body.message)
        hold = MediaHoldRow(revision=body.revision, accept_ms=body.accept_ms, interval_ms=FIRST_CHECK_MS)
        if space.get(row_key) is None and _is_queued(space, user_id, body.message, hold, is_first=True):
            _put(space, row_key, hold)
        else:
            released.append(user_id)
    _release(space, released, body.message, body.revision)


def _is_queued(space: UserSpace, user_id: str, message: bytes, hold: MediaHoldRow, *, is_first: bool) -> bool:
    """Returns whether one of a user's devices may still have a message queued. It errs on the side of True
    while a long queue has not advanced past the time of the message.

    `synchronize` events never expire, so every check but the first, which must be cheap, skips them."""
    for device in devices_of(space.state, user_id):
        rows = space.state.scan(*keys.entry_range(keys.queue_key(*device), 0))
        entries: list[EntryRow] = []
        space.looked_at += 1
        for _, row in rows:
            space.looked_at += 1
            entry = EntryRow.decode(row)
            if is_first or not missed.is_request(entry):
                entries.append(entry)
            if len(entries) == _ENTRIES_MAX:
                break
        for entry in entries:
            if len(entries) == _ENTRIES_MAX and entry.accept_ms <= hold.accept_ms + _REORDERING_MS:
                return True
            # Messages from different cells can have the same revision.
            if entry.revision == hold.revision and message.startswith(
                media_rows.digest_of(queues.message_of(space.state, entry))
            ):
                return True
    return False


def _put(space: UserSpace, row_key: bytes, hold: MediaHoldRow) -> None:
    hold.due_ms = space.clock_ms + hold.interval_ms
    timers.put(space, hold.due_ms, media_rows.HOLD_TIMER, row_key)
    space.put(row_key, hold.SerializeToString(deterministic=True), space.get(row_key))


def _release(space: UserSpace, user_ids: Sequence[str], message: bytes, revision: int) -> None:
    """Reports to the message's link that these users no longer hold its file."""
    if user_ids:
        body = cell_pb2.Effect.MediaCopies(message=message, revision=revision, user_ids=user_ids)
        effect = Effect(space, "media_release", body)
        effects.send(space, user_ids[0], [media_rows.shard_of_message(message)], effect)


def _check(space: UserSpace, row_key: bytes) -> None:
    """Handles a hold's timer. The interval doubles while the message is queued, and one more passes after its
    delivery, for the download."""
    previous = space.get(row_key) or b""
    hold, user_id = MediaHoldRow.FromString(previous), keys.owner_of_row(row_key)
    message = row_key.removeprefix(media_rows.hold_key(user_id))
    if hold.is_delivered:
        space.delete(row_key, previous)
        _release(space, [user_id], message, hold.revision)
        return
    if _is_queued(space, user_id, message, hold, is_first=False):
        hold.interval_ms = min(2 * hold.interval_ms, CHECK_MS_MAX)
    else:
        hold.is_delivered = True
    _put(space, row_key, hold)


def _erase(space: UserSpace, row_key: bytes, row: bytes) -> None:
    """Releases a hold of a user who is being erased."""
    hold, user_id = MediaHoldRow.FromString(row), keys.owner_of_row(row_key)
    timers.delete(space, hold.due_ms, media_rows.HOLD_TIMER, row_key)
    space.delete(row_key, row)
    _release(space, [user_id], row_key.removeprefix(media_rows.hold_key(user_id)), hold.revision)


ERASURE = Pass(80, media_rows.TAG + media_rows.HOLD, _erase)
TIMER = Timer(
    media_rows.HOLD_TIMER, lambda row: MediaHoldRow.FromString(row).due_ms or None, _check, media_rows.is_hold
)
