"""Adds a sender's own message to their history after it has crossed from the recipient's shard.

It keeps the revision that accepted it, so that both sides agree on positions. Replies may have been appended
in the meantime; they are renumbered.
"""

from __future__ import annotations

from kvraft.internal.v1.cell_pb2 import Effect
from kvraft.machine.users import history, history_rows, keys, retention, timers
from kvraft.machine.users.history_rows import ENTRY, MESSAGE, SILENT, TIMER, Place, Thread
from kvraft.machine.users.space import UserSpace
from kvraft.v1 import message_pb2


def insert(space: UserSpace, effect: Effect) -> None:
    """Applies a `keep_for_sender` effect."""
    message, revision = message_pb2.Message.FromString(effect.message), effect.revision
    place = history_rows.direct(message.sender_id, message.user_id)
    user, previous = space.get(place.owner), space.get(place.thread())
    thread = Thread(trimmed_revision=revision) if previous is None else history_rows.decode_thread(previous)
    if user is None or (thread.floor_number and revision <= thread.trimmed_revision):
        return
    limits = retention.of_user(user)
    if previous is None:
        thread.due_ms = effect.clock_ms + limits[0]
        timers.put(space, thread.due_ms, TIMER, place.thread())
    number = thread.last_number + 1 - _make_room(space, place, thread, revision)
    space.put(
        place.key(ENTRY, revision),
        history_rows.encode_entry(number, effect.clock_ms, MESSAGE, effect.message),
        None,
    )
    history.move_to_front(space, place, thread)
    thread.last_number += 1
    thread.last_revision = max(thread.last_revision, revision)
    thread.active_revision = space.revision
    thread.trimmed_revision = min(thread.trimmed_revision, revision - 1)
    thread.seen_number = max(number, thread.seen_number + (thread.seen_number >= number))
    if thread.last_number - thread.floor_number > limits[1]:
        retention.trim(space, place, thread, limits, 1)
    space.put(place.thread(), thread.encode(), previous)


def _make_room(space: UserSpace, place: Place, thread: Thread, revision: int) -> int:
    """Raises the numbers of the entries after a revision by one. Returns how many there are."""
    later = list(space.state.scan(*place.between(ENTRY, revision, thread.last_revision), reverse=True))
    for row_key, row in later:
        entry = history_rows.decode_entry(row_key, row)
        space.put(
            row_key,
            history_rows.encode_entry(entry.number + 1, entry.accept_ms, entry.kind, entry.message),
            row,
        )
        if entry.kind != MESSAGE:
            space.delete(place.key(SILENT, entry.number), keys.NO_ROW)
            space.put(place.key(SILENT, entry.number + 1), keys.NO_ROW, None)
    return len(later)
