"""Appending to conversation history (`history_rows`).

A view advances only with the entries that are delivered to its user. Entries from before a user joined, after
they left, or from a sender they block fall between the spans of their view and stay invisible.
"""

from __future__ import annotations

from kvraft.machine.users.core import effects, keys, timers
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import retention
from kvraft.machine.users.history.history_rows import (
    ENTRY,
    EVENT,
    MESSAGE,
    SILENT,
    SPAN,
    TIMER,
    Place,
    Thread,
    current_span,
    decode_entry,
    decode_thread,
    direct,
    encode_entry,
    group_log,
    group_view,
)
from kvraft.v1.message_pb2 import CONTENT_TYPE_EVENT


def add_direct(space: UserSpace, user_id: str, peer_id: str, effect: Effect, is_own: bool) -> None:
    """Adds the message of an effect to one side of a direct conversation, if that user exists."""
    place = direct(user_id, peer_id)
    user = space.get(place.owner)
    if user is None:
        return
    row_key = place.thread()
    previous = space.get(row_key)
    thread = Thread() if previous is None else decode_thread(previous)
    if thread.floor_number and effect.revision <= thread.trimmed_revision:
        return
    _move_to_front(space, place, thread, effect.revision)
    number = _append(space, place, thread, retention.of_user(user), MESSAGE, effect)
    if is_own:
        thread.seen_number = max(number, thread.seen_number + (thread.seen_number >= number))
    space.put(row_key, thread.encode(), previous)


@effects.handler("keep_for_sender")
def _keep_for_sender(space: UserSpace, _: object, effect: Effect) -> None:
    add_direct(space, effect.message.sender_id, effect.message.user_id, effect, True)


def add_to_group(space: UserSpace, effect: Effect) -> None:
    """Appends the message of an `enqueue` effect to its group's log, and records its number in the effect."""
    group_id, order = effect.message.group_id, effect.body
    place, kind = group_log(group_id), EVENT if effect.message.content_type == CONTENT_TYPE_EVENT else MESSAGE
    previous = space.get(place.thread())
    log = Thread() if previous is None else decode_thread(previous)
    order.log_number = _append(space, place, log, retention.of_group(space.state, group_id), kind, effect)
    order.log_floor_revision = log.floor_revision()
    space.put(place.thread(), log.encode(), previous)


def show(space: UserSpace, user_id: str, group_id: str, log: Thread, is_own: bool) -> None:
    """Extends a member's view by the last entry of the group's log."""
    place = group_view(user_id, group_id)
    previous = space.get(place.thread())
    view = Thread() if previous is None else decode_thread(previous)
    if previous is None:
        view.due_ms = space.clock_ms + retention.VIEW_CHECK_MS
        timers.put(space, view.due_ms, TIMER, place.thread())
    _move_to_front(space, place, view, log.last_revision)
    before = log.last_number - 1
    if view.last_revision <= log.floor_revision():
        # Nothing that the view showed is left, and its numbers may be those of an earlier log.
        view.seen_number = view.after_number = before
        view.after_revision = log.last_revision - 1
    elif view.last_number != before:
        space.put(place.key(SPAN, view.last_revision), current_span(view).encode(), None)
        view.after_number, view.after_revision = before, log.last_revision - 1
    view.last_number, view.last_revision = log.last_number, log.last_revision
    if is_own:
        view.seen_number = log.last_number
    space.put(place.thread(), view.encode(), previous)


def _move_to_front(space: UserSpace, place: Place, view: Thread, revision: int) -> None:
    """Lists a conversation at the command's revision, before an entry with `revision` is added."""
    if view.last_revision:
        space.delete(place.activity(view.listed_revision()), keys.NO_ROW)
    view.active_revision = 0 if revision == space.revision else space.revision
    space.put(place.activity(space.revision), keys.NO_ROW, None)


def _append(  # noqa: PLR0917 - compiled functions cannot have keyword-only parameters
    space: UserSpace, place: Place, log: Thread, limits: tuple[int, int], kind: int, effect: Effect
) -> int:
    """Adds an entry at the revision of the command that accepted it, and returns its number."""
    age_ms, count = limits
    revision, number = effect.revision, log.last_number + 1
    if not log.last_number:
        log.trimmed_revision = revision - 1
        log.due_ms = effect.clock_ms + age_ms
        timers.put(space, log.due_ms, TIMER, place.thread())
    if revision < log.last_revision:  # a sender's own message, which a message of the peer has overtaken
        number -= _renumber_after(space, place, log, revision)
        log.trimmed_revision = min(log.trimmed_revision, revision - 1)
    else:
        log.last_revision = revision
    log.last_number += 1
    row = encode_entry(number, effect.clock_ms, kind, effect.message.encoded)
    space.put(place.key(ENTRY, revision), row, None)
    if kind != MESSAGE:
        space.put(place.key(SILENT, number), keys.NO_ROW, None)
    if log.last_number - log.floor_number > count:
        retention.trim(space, place, log, limits, 1)
    return number


def _renumber_after(space: UserSpace, place: Place, log: Thread, revision: int) -> int:
    """Raises the numbers of the entries after a revision by one. Returns how many there are."""
    later = list(space.state.scan(*place.between(ENTRY, revision, log.last_revision), reverse=True))
    for row_key, row in later:
        entry = decode_entry(row_key, row)
        space.put(row_key, encode_entry(entry.number + 1, entry.accept_ms, entry.kind, entry.message), row)
        if entry.kind != MESSAGE:
            space.delete(place.key(SILENT, entry.number), keys.NO_ROW)
            space.put(place.key(SILENT, entry.number + 1), keys.NO_ROW, None)
    return len(later)
