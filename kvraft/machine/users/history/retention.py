"""Deletion of history by age, count and disappear time.

An append deletes the oldest entry if the log is too long. Everything else is done in bounded steps by the
thread's timer, which may fire early but never late. A thread is deleted with its last entry.

A group's entries are stored once, in its log, and each member has a view of them. The log's *floor* is the
revision up to which it has deleted its entries. A view's timer finds the floor and drops what is below it. If
the group is in another cell, the timer asks for the floor by an effect, and the reply trims the view.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice

from kvraft.api.limits import DAY_MS
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features
from kvraft.machine.users.core import effects, keys, placement, timers
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.row_kinds import USER, Kind, Pass, Timer
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import (
    entries,
    eviction,
    gaps,
    history_export,
    history_rows,
    journal,
    packing,
    removals,
    retention_limits,
    sizes,
    threads,
)
from kvraft.machine.users.history.history_rows import (
    COUNTED,
    GROUP,
    MISSED,
    SPAN,
    TIMER,
    Place,
    Thread,
)
from kvraft.machine.users.history.retention_limits import Limits
from kvraft.machine.users.queues.open_queue import DEFAULT_TTL_MS

VIEW_CHECK_MS = 7 * DAY_MS
"""How often a member's view is checked for whether the group's log still has any of its entries. Views poll,
so that the log can drop an entry without writing to each. Reads go to the log, so a late check shows nothing
that is gone."""
_ROWS_AT_ONCE = 200
"""Bounds one step of a timer, which then fires again at once, so that other commands run in between."""


def max_age_ms(space: UserSpace, user_id: str, group_id: str = "") -> int:
    """Returns the maximum age of a group or, if `group_id` is empty, of a user."""
    if group_id:
        return retention_limits.of_group(space, group_id)[0]
    return retention_limits.of_user(space, space.get(keys.user_key(user_id)) or b"")[0]


def queue_expiry(expire_ms: int, accept_ms: int, age_ms: int) -> int:
    """Limits the expiry of the queued copies of a message with history (0: the default) to a maximum age."""
    end_ms = accept_ms + age_ms
    return end_ms if end_ms < (expire_ms or accept_ms + DEFAULT_TTL_MS) else expire_ms


def trim(space: UserSpace, place: Place, log: Thread, limits: Limits, entries_max: int) -> int:
    """Deletes up to `entries_max` entries that exceed the limits, within the command's budget. Returns when
    the next one does, or 0 if the log is empty."""
    age_ms, count = limits
    while (entry := removals.oldest(space, place, log)) is not None:
        # The entries from this one on, counted from their numbers to avoid a scan. Gaps are not entries.
        remaining = log.last_number - entry.number + entry.is_numbered + log.unnumbered
        if log.vanished:
            remaining -= log.vanished - sum(gaps.lengths(space.state, place, 0, entry.number))
        is_surplus = entry.revision <= log.cleared_revision or remaining > count
        expire_ms = space.clock_ms if is_surplus else entry.accept_ms + age_ms
        if expire_ms > space.clock_ms or not entries_max:
            return max(expire_ms, space.clock_ms)
        if remaining > count:  # every further message will displace one
            entries.unpack(space, place, entry.revision)
        removals.remove_oldest(space, place, log, entry)
        entries_max = 0 if space.is_spent else entries_max - 1
    return 0


def recheck(space: UserSpace, place: Place, *, clear: bool = False, seen: bytes | None = None) -> None:
    """Makes the timer of a log fire at once, if the log exists. `clear` also hides all its entries.

    `seen` is the log's row with its user's pending effects. Entries that those have displaced stay hidden."""
    previous = space.get(place.thread())
    if previous is None:
        return
    log = history_rows.decode_thread(previous)
    if clear:
        log.cleared_revision, log.floor_number = log.last_revision, log.last_number
    elif seen and (displaced := history_rows.decode_thread(seen).trimmed_revision) > log.trimmed_revision:
        log.cleared_revision = max(log.cleared_revision, displaced)
    threads.wake(space, place, log, previous)


def catch_up(space: UserSpace, place: Place) -> None:
    """Fires the timer of a log within this command, so that no read sees an entry that arrived overdue."""
    timers.delete(space, threads.load(space, place)[0].due_ms, TIMER, place.thread())
    _expire(space, place.thread())


def _report_erased(space: UserSpace, row_key: bytes, row: bytes) -> None:
    """Reports the entries in a row of a user who is being erased as removed."""
    if (log := history_rows.log_of_entries(row_key)) is not None:
        for entry in entries.of_row(log, row_key, row):
            removals.report(space, log, entry.revision, entry.message)
            space.charge(entries.work_of(entry))


def _expire(space: UserSpace, row_key: bytes) -> None:
    """Handles a thread's timer. A group's view is checked against the log. A log loses its disappeared, old
    and surplus entries, and is then brought within its quota."""
    place = history_rows.place_of(row_key)
    thread, previous = threads.load(space, place)
    if place.name.startswith(GROUP):
        threads.store_or_delete(space, place, thread, _check_view(space, place, thread), previous)
        return
    disappear_ms = removals.remove_disappeared(space, place, thread, _ROWS_AT_ONCE)
    due_ms = trim(space, place, thread, retention_limits.of_log(space, space.state, place), _ROWS_AT_ONCE)
    if thread.encode() != previous:
        threads.note_removal(space, place)
    packing.adopt(space, place, thread)  # `log_sweep` skips timers that are due
    has_quota = sizes.quota_of(space.state, space.level, place) > 0
    if due_ms and has_quota and thread.sized_from != COUNTED:
        sizes.count_older(space, place, thread)
        # Counting continues at once, because the quota ignores what is not counted.
        due_ms = due_ms if thread.sized_from == COUNTED else space.clock_ms
    threads.store_or_delete(space, place, thread, min(due_ms, disappear_ms or due_ms), previous)
    eviction.enforce(space, place, has_grown=False)


def _check_view(space: UserSpace, place: Place, view: Thread) -> int:
    """Like `_trim_view`. If the group is in another cell, it requests the floor by an effect instead."""
    log = place.log()
    user_id, group_id = keys.owner_of_row(place.owner), keys.owner_of_row(log.owner)
    if placement.serves(space, group_id):
        return _trim_view(space, place, view, _floor(space, log, view.last_revision))
    effects.send(space, user_id, [group_id], Effect(space, "log_floor_request", user_id))
    return space.clock_ms + VIEW_CHECK_MS


def _floor(space: UserSpace, log: Place, if_deleted: int) -> int:
    """Returns the revision up to which a log has no entries, or `if_deleted` if it does not exist."""
    row = space.get(log.thread())
    return if_deleted if row is None else history_rows.decode_thread(row).floor_revision()


@effects.handler("log_floor_request")
def _report_floor(space: UserSpace, group_ids: Sequence[str], effect: Effect) -> None:
    """Replies with a log's floor. The reply follows every earlier entry in the same channel, so none arrives
    for a view that it has deleted."""
    effects.send(space, group_ids[0], [effect.body], floor_effect(space, group_ids[0]))


def floor_effect(space: UserSpace, group_id: str) -> Effect:
    """Returns the effect that lets a user's view drop the entries that a group's log no longer has."""
    revision = _floor(space, history_rows.group_log(group_id), space.revision)
    return Effect(space, "log_floor", cell_pb2.Effect.LogFloor(group_id=group_id, revision=revision))


@effects.handler("log_floor", always_posted=True)
def _trim_to_reported_floor(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> None:
    """Trims a member's view when the reply of `_report_floor` arrives. The view's timer was set to ask again,
    so it is replaced with the one that the trimming needs."""
    place = history_rows.group_view(user_ids[0], effect.body.group_id)
    if (previous := space.get(place.thread())) is not None:
        view = history_rows.decode_thread(previous)
        timers.delete(space, view.due_ms, TIMER, place.thread())
        due_ms = _trim_view(space, place, view, effect.body.revision)
        threads.store_or_delete(space, place, view, due_ms, previous)


def _trim_view(space: UserSpace, place: Place, view: Thread, floor: int) -> int:
    """Deletes a view's rows for the entries up to `floor`, which its group's log no longer has. Returns when
    to check again, or 0 if the caller is to delete the view. The caller writes `view`."""
    # Each floor is journaled once. Below that level there is no journal, and old logs must replay unchanged.
    if floor > view.trimmed_revision and space.level >= features.SYNCHRONIZATION:
        # Devices must drop these entries, and may not have learned of their removal: a former member gets no
        # effects, and a message that displaces an entry does not reach those who block its sender.
        view.trimmed_revision = floor
        journal.add(space, place.owner, place.name, journal.SUMMARY)
    # The key of a span is its last entry, so one that is partly left stays.
    found = (row for tag in (SPAN, MISSED) for row in space.state.scan(*place.between(tag, 0, floor)))
    rows = list(islice(found, _ROWS_AT_ONCE))
    for row_key, row in rows:
        space.delete(row_key, row)
    if len(rows) == _ROWS_AT_ONCE:  # the view must outlast these rows, because its deletion would leave them
        return space.clock_ms
    # The current span is in the view's own row, and ends at `last_revision`.
    return 0 if view.last_revision <= floor else space.clock_ms + VIEW_CHECK_MS


_TIMERS = (
    Timer(TIMER, lambda row: history_rows.decode_thread(row).due_ms, _expire),
    Timer(
        history_rows.PACKING_TIMER,
        lambda row: history_rows.decode_thread(row).packing_ms or None,
        packing.pack,
    ),
)
_THREADS = Kind(USER, history_rows.THREAD, "history", _TIMERS)
_THREADS._replace(export=history_export.export).declare()
_THREADS._replace(owner=keys.RowKind.GROUP_HISTORY).declare()
_ERASURE = Pass(70, history_rows.ROWS, _report_erased)
Kind(USER, history_rows.ROWS, "history", on_erase=[_ERASURE], export=history_export.export).declare()
for _tag in (history_rows.ACTIVITY, history_rows.UNREAD):
    Kind(USER, _tag, "history").declare()
