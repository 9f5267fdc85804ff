"""Appending to conversation history (`history_rows`).

A view advances only with the entries that are delivered to its user. Entries from before a user joined, after
they left, or from a sender they block fall between the spans of their view and stay invisible.
"""

from __future__ import annotations

from kvraft.machine.users import keys, retention, timers
from kvraft.machine.users.history_rows import (
    ENTRY,
    MESSAGE,
    SILENT,
    SPAN,
    TIMER,
    Place,
    Thread,
    current_span,
    decode_thread,
    direct,
    encode_entry,
    group_log,
    group_view,
)
from kvraft.machine.users.space import UserSpace


def add_direct(space: UserSpace, user_id: str, peer_id: str, message: bytes, is_own: bool) -> None:
    """Appends a message to one side of a direct conversation, if that user exists."""
    place = direct(user_id, peer_id)
    user = space.get(place.owner)
    if user is None:
        return
    row_key = place.thread()
    previous = space.get(row_key)
    thread = Thread() if previous is None else decode_thread(previous)
    move_to_front(space, place, thread)
    _append(space, place, thread, retention.of_user(user), MESSAGE, message)
    if is_own:
        thread.seen_number = thread.last_number
    space.put(row_key, thread.encode(), previous)


def add_to_group(space: UserSpace, group_id: str, kind: int, message: bytes) -> Thread:
    """Appends an entry to the log of a group, and returns the log's new state."""
    place = group_log(group_id)
    previous = space.get(place.thread())
    log = Thread() if previous is None else decode_thread(previous)
    _append(space, place, log, retention.of_group(space.state, group_id), kind, message)
    space.put(place.thread(), log.encode(), previous)
    return log


def show(space: UserSpace, user_id: str, group_id: str, log: Thread, is_own: bool) -> None:
    """Extends a member's view by the last entry of the group's log."""
    place = group_view(user_id, group_id)
    previous = space.get(place.thread())
    view = Thread() if previous is None else decode_thread(previous)
    if previous is None:
        view.due_ms = space.clock_ms + retention.VIEW_CHECK_MS
        timers.put(space, view.due_ms, TIMER, place.thread())
    move_to_front(space, place, view)
    before = log.last_number - 1
    if view.last_revision <= log.floor_revision():
        # Nothing that the view showed is left, and its numbers may be those of an earlier log.
        view.seen_number = view.after_number = before
        view.after_revision = log.last_revision - 1
    elif view.last_number != before:
        space.put(place.key(SPAN, view.last_revision), current_span(view).encode(), None)
        view.after_number, view.after_revision = before, log.last_revision - 1
    view.last_number, view.last_revision = log.last_number, log.last_revision
    if log.last_revision != space.revision:
        view.active_revision = space.revision
    if is_own:
        view.seen_number = log.last_number
    space.put(place.thread(), view.encode(), previous)


def move_to_front(space: UserSpace, place: Place, view: Thread) -> None:
    """Lists a conversation at the command's revision, which the caller records in the view."""
    if view.last_revision:
        space.delete(place.activity(view.listed_revision()), keys.NO_ROW)
    view.active_revision = 0
    space.put(place.activity(space.revision), keys.NO_ROW, None)


def _append(  # noqa: PLR0917 - compiled functions cannot have keyword-only parameters
    space: UserSpace, place: Place, log: Thread, limits: tuple[int, int], kind: int, message: bytes
) -> None:
    age_ms, count = limits
    if not log.last_number:
        log.trimmed_revision = space.revision - 1
        log.due_ms = space.clock_ms + age_ms
        timers.put(space, log.due_ms, TIMER, place.thread())
    log.last_number += 1
    log.last_revision = space.revision
    row = encode_entry(log.last_number, space.clock_ms, kind, message)
    space.put(place.key(ENTRY, space.revision), row, None)
    if kind != MESSAGE:
        space.put(place.key(SILENT, log.last_number), keys.NO_ROW, None)
    if log.last_number - log.floor_number > count:
        retention.trim(space, place, log, limits, 1)
