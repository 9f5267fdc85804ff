"""Appending to conversation history (`history_rows`).

A view advances only with the entries that are delivered to its user. Entries from before a user joined, after
they left, or from a sender they block fall between the spans of their view and stay invisible.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kvraft.machine import features
from kvraft.machine.users.core import effects, keys, pending_effects, placement, timers
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import (
    conversations,
    entries,
    eviction,
    journal,
    packing,
    recent,
    removals,
    retention,
    retention_limits,
    sizes,
    threads,
    unread,
)
from kvraft.machine.users.history.history_rows import (
    COUNTED,
    EVENT,
    GROUP,
    MESSAGE,
    SILENT,
    SPAN,
    TIMER,
    Entry,
    Place,
    Thread,
    current_span,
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
    unread.catch_up(space, place.owner)
    row_key = place.thread()
    previous = space.get(row_key)
    thread = _new_view(space, user_id, place) if previous is None else decode_thread(previous)
    # The entry arrives after its position was cleared or trimmed. Reporting it releases its file.
    if thread.floor_number and effect.revision <= thread.floor_revision():
        removals.report(space, place, effect.revision, effect.message.encoded)
        return
    # A device that has synchronized past this position would not find the entry without a record.
    if effect.is_delayed and (effect.revision < thread.last_revision or journal.is_late(space, effect)):
        journal.add_entry(space, place.owner, place.name, effect.revision)
    _move_to_front(space, place, thread, effect.revision, effect.arrival_revision)
    last_number, blocks = thread.last_number, thread.blocks()
    if is_own and not thread.is_contact and space.level >= features.QUOTAS:
        sizes.mark_as_contact(space, place, thread)
        blocks = 0  # all of them are new to the contact conversations
    number = _append(space, place, thread, retention_limits.of_user(space, user), MESSAGE, effect)
    if is_own:
        # Nothing before the user's own message is unread. Below feature level 3, a late one has also
        # renumbered the later entries.
        is_shifted = thread.seen_number >= number and thread.last_number > last_number
        unread.add(space, place, thread, -unread.through(space.state, place, thread, number))
        thread.seen_number = max(number, thread.seen_number + is_shifted)
    else:
        unread.add(space, place, thread, thread.last_number - last_number)
    space.put(row_key, thread.encode(), previous)
    if 0 < effect.message.disappear_ms <= space.clock_ms:  # it was delayed in another cell
        retention.catch_up(space, place)
    elif thread.blocks() > blocks:
        # A device may have read a pending effect, and with it the only sign that the log has changed.
        was_pending = effect.arrival_revision < space.revision and space.level >= features.LATE_EVICTION
        eviction.enforce(space, place, has_grown=True, is_delivered=not was_pending)


def add_imported(
    space: UserSpace, place: Place, effect: Effect, messages: Sequence[Any], is_read: bool
) -> None:
    """Like `add_direct` for each `import_rows.Imported`, with one write of the thread. Changes `effect`."""
    unread.catch_up(space, place.owner)
    row_key, user_id = place.thread(), keys.owner_of_row(place.owner)
    previous, limits = space.get(row_key), retention_limits.of_log(space, space.state, place)
    thread = _new_view(space, user_id, place) if previous is None else decode_thread(previous)
    if thread.floor_number and messages[0].revision <= thread.floor_revision():
        for each in messages:  # a live message has overtaken them, and was cleared or trimmed
            removals.report(space, place, each.revision, each.encoded)
        return
    _move_to_front(space, place, thread, messages[-1].revision, effect.arrival_revision)
    for each in messages:
        effect.revision, effect.message.encoded, is_own = (
            each.revision,
            each.encoded,
            each.sender_id == user_id,
        )
        if is_own and not thread.is_contact:
            sizes.mark_as_contact(space, place, thread)
        number = _append(space, place, thread, limits, MESSAGE, effect)
        if is_own or is_read:
            thread.seen_number = max(number, thread.seen_number)
    if is_read:
        thread.read_revision = max(effect.revision, thread.read_revision)
    after = thread.unread_after()
    count = unread.count(space.state, place, after, thread.last_number) if after < thread.last_number else 0
    unread.add(space, place, thread, count - thread.unread)
    space.put(row_key, thread.encode(), previous)
    eviction.enforce(space, place, has_grown=True, is_delivered=True)


def _keep_for_sender(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> None:
    """Adds a direct message to its sender's history. For an erased sender it is reported as removed, which
    releases its file."""
    for user_id in user_ids:
        add_direct(space, user_id, effect.message.user_id, effect, True)
        space.note_own_write(user_id, effect.message.sender_device_id, effect.message.message_id)
        if not (effect.has_copy or effect.message.copy_to_sender):
            journal.notify(space, user_id)
    for user_id in effect.erased_ids:
        removals.report(
            space, direct(user_id, effect.message.user_id), effect.revision, effect.message.encoded
        )


effects.handler("keep_for_sender", for_users=True)(_keep_for_sender)


def add_to_group(space: UserSpace, effect: Effect) -> None:
    """Appends the message of an `enqueue` effect to its group's log, and records its number in the effect."""
    group_id, order = effect.message.group_id, effect.body
    place, kind = group_log(group_id), EVENT if effect.message.content_type == CONTENT_TYPE_EVENT else MESSAGE
    previous = space.get(place.thread())
    log = Thread() if previous is None else decode_thread(previous)
    blocks = log.blocks()
    order.log_number = _append(space, place, log, retention_limits.of_group(space, group_id), kind, effect)
    order.log_floor_revision = log.floor_revision()
    if space.level >= features.UNREAD_COUNTS:
        is_lasting = kind == MESSAGE and not effect.message.disappear_ms
        log.messages_from = log.messages_from or log.last_number if is_lasting else log.last_number + 1
        order.log_messages_from = max(log.messages_from, log.floor_number + 1)
    space.put(place.thread(), log.encode(), previous)
    if log.blocks() > blocks:
        eviction.enforce(space, place, has_grown=True, is_delivered=True)
        if (row := space.get(place.thread())) is None:  # the message alone exceeds the quota
            order.log_number = 0
            threads.note_removal(space, place)
        elif space.level >= features.RECENT_MESSAGES:
            order.log_floor_revision = decode_thread(row).floor_revision()


def extend_view(space: UserSpace, user_id: str, group_id: str, log: Thread, is_own: bool) -> None:
    """Extends a member's view by the last entry of a log, which arrived at `log.active_revision`."""
    place = group_view(user_id, group_id)
    row_key = place.thread()
    previous = space.get(row_key)
    view = _new_view(space, user_id, place) if previous is None else decode_thread(previous)
    if previous is None:
        if space.level >= features.SYNCHRONIZATION:
            view.trimmed_revision = log.last_revision - 1
        view.due_ms = space.clock_ms + retention.VIEW_CHECK_MS
        timers.put(space, view.due_ms, TIMER, row_key)
    elif view.trimmed_revision < log.floor_revision():
        space.touched.displaced.append(user_id)
    _move_to_front(space, place, view, log.last_revision, log.active_revision)
    before = log.last_number - 1
    if view.last_revision <= log.floor_revision():
        # Nothing that the view showed is left, and its numbers may be those of an earlier log.
        view.seen_number = view.after_number = before
        view.after_revision = log.last_revision - 1
    elif view.last_number != before:
        # The member has missed entries, so the current span ends and a new one begins after them.
        space.put(place.key(SPAN, view.last_revision), current_span(view).encode(), None)
        view.after_number, view.after_revision = before, log.last_revision - 1
    if not placement.serves(space, group_id) and space.level >= features.RECENT_MESSAGES:
        recent.append(space, place, view, log)
    view.last_number, view.last_revision = log.last_number, log.last_revision
    if space.level >= features.UNREAD_COUNTS:
        view.messages_from = log.messages_from
    if is_own or log.last_revision <= view.read_revision:  # the user may have read its pending effect
        view.seen_number = log.last_number
    space.put(row_key, view.encode(), previous)


def note_deletion(space: UserSpace, place: Place, entry: Entry) -> None:
    """Updates the counts of a log before one of its messages is deleted for everyone."""
    previous = space.get(place.thread())
    log = decode_thread(previous or b"")
    if unread.is_counted(log, entry):
        unread.add(space, place, log, -1)
    elif 0 < log.messages_from <= entry.number:
        log.messages_from = entry.number + 1
    else:
        return
    space.put(place.thread(), log.encode(), previous)


def note_deletion_in_view(space: UserSpace, user_id: str, group_id: str, revision: int) -> None:
    """Records in a member's view that a message, which may be unread, has been deleted for everyone."""
    recent.forget(space, user_id, group_id)
    place = group_view(user_id, group_id)
    row_key = place.thread()
    previous = space.get(row_key)
    view = decode_thread(previous or b"")
    if view.cleared_revision < revision <= view.last_revision:
        journal.add_entry(space, place.owner, place.name, revision)
    if revision > view.read_revision and 0 < view.messages_from <= view.last_number:
        view.messages_from = view.last_number + 1
        space.put(row_key, view.encode(), previous)


def clear(space: UserSpace, place: Place, through: int) -> int:
    """Hides a user's entries up to a revision, and returns that of the last one, or 0. Those of a direct
    conversation are then deleted by its timer. To clear part of a group, `space.foreign` needs its log."""
    previous = space.get(place.thread())
    view = decode_thread(previous or b"")
    number, revision = view.last_number, view.last_revision
    if through < revision:
        conversation = conversations.find(space.foreign, place)
        last = None if conversation is None else conversation.last_entry(0, through)
        number, revision = (0, 0) if last is None else (last.number, last.revision)
    if previous is None or revision <= view.floor_revision():
        return 0
    view.cleared_revision = revision
    if place.name.startswith(GROUP):
        view.seen_number = max(view.seen_number, number)
        space.put(place.thread(), view.encode(), previous)
    else:
        unread.add(space, place, view, -unread.through(space.state, place, view, number))
        view.floor_number = max(view.floor_number, number)
        threads.wake(space, place, view, previous)
    return revision


def _new_view(space: UserSpace, user_id: str, place: Place) -> Thread:
    """Returns a new view, with the read marker that its user may have set while the conversation had only
    pending effects."""
    if not placement.is_sharded(space):
        return Thread()
    row_key = pending_effects.marker_key(user_id, place.name)
    if (marker := space.get(row_key)) is not None:
        space.delete(row_key, marker)
    return Thread(read_revision=int.from_bytes(marker or b""))


def _move_to_front(space: UserSpace, place: Place, view: Thread, revision: int, arrival: int) -> None:
    """Moves a conversation up in its user's list, before an entry with `revision` is added."""
    listed = view.listed_revision()
    if view.last_revision:
        space.delete(place.activity(listed), keys.NO_ROW)
    # The list is ordered by arrival, because an entry from another cell can have an older revision.
    listed = max(listed, arrival)
    view.active_revision = 0 if listed == revision else listed
    space.put(place.activity(listed), keys.NO_ROW, None)


def _append(  # noqa: PLR0917 - compiled functions cannot have keyword-only parameters
    space: UserSpace, place: Place, log: Thread, limits: tuple[int, int], kind: int, effect: Effect
) -> int:
    """Adds an entry at the revision of the command that accepted it, and returns its number."""
    age_ms, count = limits
    revision, number = effect.revision, log.last_number + 1
    size_bytes = sizes.ENTRY_BYTES + len(effect.message.encoded)
    if not log.last_number:
        log.trimmed_revision = revision - 1
        log.due_ms = effect.clock_ms + age_ms
        timers.put(space, log.due_ms, TIMER, place.thread())
        if space.level >= features.QUOTAS:
            log.sized_from, size_bytes = COUNTED, size_bytes + sizes.THREAD_BYTES
    is_numbered, is_last = True, revision > log.last_revision
    if is_last:
        log.last_revision = revision
    else:  # the user's own message, which one of the peer has overtaken
        log.trimmed_revision = min(log.trimmed_revision, revision - 1)
        if space.level >= features.UNNUMBERED_ENTRIES:
            number, is_numbered = _number_before(space, place, log, revision), False
        else:
            number -= _renumber_after(space, place, log, revision)
    log.last_number += is_numbered
    log.unnumbered += not is_numbered
    message = effect.message.encoded
    if is_last:
        entries.append(space, place, revision, encode_entry(number, effect.clock_ms, kind, message))
    else:
        entries.insert(space, place, Entry(revision, number, effect.clock_ms, kind, message, is_numbered))
    packing.note_append(space, place, log)
    if kind != MESSAGE:
        space.put(place.key(SILENT, number), keys.NO_ROW, None)
    if log.is_sized(revision):
        sizes.add(space, place, log, size_bytes)
    if disappear_ms := effect.message.disappear_ms:
        space.put(place.disappearing(disappear_ms, revision), keys.NO_ROW, None)
        if disappear_ms < log.due_ms:
            # An earlier timer could hide an uncounted log from `log_sweep`.
            threads.reschedule(
                space, place, log, disappear_ms if log.sized_from == COUNTED else space.clock_ms
            )
    if log.last_number - log.floor_number + log.unnumbered - log.vanished > count:
        retention.trim(space, place, log, limits, 1)
        threads.note_displacement(space, place)
    return number


def _number_before(space: UserSpace, place: Place, log: Thread, revision: int) -> int:
    """Returns the number of the last entry before a revision. A late entry repeats it, so no other row
    changes."""
    for entry in entries.scan(space.state, place, log.trimmed_revision, revision, reverse=True):
        return entry.number
    return log.floor_number


def _renumber_after(space: UserSpace, place: Place, log: Thread, revision: int) -> int:
    """Raises the numbers of the entries after a revision by one. Returns how many there are."""
    later = list(entries.scan(space.state, place, revision, log.last_revision, reverse=True))
    for entry in later:
        renumbered = Entry(entry.revision, entry.number + 1, entry.accept_ms, entry.kind, entry.message)
        entries.replace(space, place, renumbered)
        if entry.kind != MESSAGE:
            space.delete(place.key(SILENT, entry.number), keys.NO_ROW)
            space.put(place.key(SILENT, entry.number + 1), keys.NO_ROW, None)
    return len(later)
