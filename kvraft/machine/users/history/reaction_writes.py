"""Changes the reactions in a log (`reaction_rows`). One change touches a bounded number of rows."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from kvraft.api.limits import REACTION_COUNTS_MAX
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import calendar_time, keys, timers
from kvraft.machine.users.core.row_kinds import USER, Kind, Timer
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import (
    history_export,
    import_rows,
    journal,
    log_sweep,
    reaction_check,
    sizes,
    threads,
)
from kvraft.machine.users.history import reaction_rows as rows
from kvraft.machine.users.history.history_rows import Place
from kvraft.machine.users.history.reaction_rows import (
    CHANGED,
    COUNT,
    RANK,
    REMOVED,
    SUMMARY,
    TIMER,
    VALUE,
    Change,
    Summary,
)
from kvraft.machine.users.queues import queues
from kvraft.v1.message_pb2 import Reactions

EVICTION_DELAY_MS = 60_000
"""An eviction is reported to every member, so reactions leave it to the log's timer."""
GROUP_DIVISOR = 8
"""A group's reactions can take this fraction of its quota, because even members who cannot send can react."""
_WITH_MESSAGE_MAX, _ROWS_AT_ONCE = 2, 200
"""The reactions that are deleted with their message, and the rows of one step of a timer."""


def fits(
    space: UserSpace, log: Place, revision: int, user_id: str, value: bytes, *, alone: bool = False
) -> bool:
    """Returns whether a reaction does not grow, or leaves a group's reactions within their limit. `alone`
    counts only those to its message."""
    state = space.state
    if not (quota := sizes.quota_of(state, space.level, log)):
        return True
    growth = rows.size_of(user_id, value) - rows.size_of(
        user_id, rows.value_of(state, log, revision, user_id)
    )
    own_bytes = rows.size_of_message(state, log, revision)
    other_bytes = 0 if alone else rows.size_of_log(state, log) - own_bytes
    return growth <= 0 or other_bytes + (own_bytes or rows.SUMMARY_BYTES) + growth <= quota // GROUP_DIVISOR


def change(  # noqa: PLR0917 - one reaction
    space: UserSpace, log: Place, revision: int, user_id: str, value: bytes, set_ms: int
) -> Reactions | None:
    """Sets a user's reaction to an entry that exists or, if `value` is empty, removes it. Returns the new
    summary, or None if nothing has changed."""
    old = rows.value_of(space.state, log, revision, user_id)
    if old == value:
        return None
    before = rows.summary(space.state, log, revision) or Summary(Reactions(), 0)
    _store_value(space, log, revision, user_id, value, set_ms)
    reactions = Reactions(
        counts=_recount(space, log, revision, before.reactions, (old, value)),
        total=before.reactions.total + bool(value) - bool(old),
        version=space.revision,
    )
    size_bytes = before.size_bytes or rows.SUMMARY_BYTES
    size_bytes += rows.size_of(user_id, value) - rows.size_of(user_id, old)
    space.write(rows.key(log, SUMMARY, revision), Summary(reactions, size_bytes).encode())
    time_ms = calendar_time.at(space.state, space.clock_ms)
    # The index of changes, which Synchronize and eviction read, has each message once.
    space.write(rows.changed_key(log, before.reactions.version, revision), None)
    space.write(rows.changed_key(log, space.revision, revision), time_ms.to_bytes(8))
    log_bytes = rows.size_of_log(space.state, log) + size_bytes - before.size_bytes
    space.write(rows.head_key(log), Change(space.revision, time_ms).encode(log_bytes))
    # A group's reaction writes nothing for its members, whose devices read that index instead.
    if log.name:
        journal.add(space, log.owner, log.name, journal.SUMMARY)
    _resize(space, log, revision, size_bytes - before.size_bytes)
    return reactions


def uncount(space: UserSpace, log: Place, revision: int) -> None:
    """Stops counting a summary whose reactions have all been evicted, or empty ones would fill the limit.

    The row stays, because devices learn of the removal from its version. They see no further change, so no
    version advances. Size 0 makes the eviction skip it, and `change` charge for it again."""
    found, last = rows.summary(space.state, log, revision), rows.last_change(space.state, log)
    assert found is not None
    assert last is not None  # a log has a head while it has a summary
    # The summary, the total in the head and the log must agree, because a removal subtracts the first.
    space.write(rows.key(log, SUMMARY, revision), Summary(found.reactions, 0).encode())
    space.write(rows.head_key(log), last.encode(rows.size_of_log(space.state, log) - found.size_bytes))
    _resize(space, log, revision, -found.size_bytes)


def _store_value(  # noqa: PLR0917 - one reaction
    space: UserSpace, log: Place, revision: int, user_id: str, value: bytes, set_ms: int = 0
) -> None:
    """Writes or deletes a user's reaction, and its row in the index by user, which an erasure needs."""
    space.write(rows.key(log, VALUE, revision, user_id.encode()), value or None)
    by_user = rows.user_prefix(log, user_id) + revision.to_bytes(8)
    space.write(by_user, set_ms.to_bytes(8) if value else None)


def _recount(
    space: UserSpace, log: Place, revision: int, before: Reactions, values: tuple[bytes, bytes]
) -> list[Reactions.Count]:
    """Moves a user from one value to another. Returns the most frequent values, and gives the others rows."""
    counts = {each.value: each.count for each in before.counts}

    def take(value: bytes) -> int:
        """Returns the count of a value that the summary omits, and deletes its rows."""
        count = int.from_bytes(space.get(rows.key(log, COUNT, revision, value)) or b"")
        if count:
            space.write(rows.key(log, COUNT, revision, value), None)
            space.write(rows.rank_key(log, revision, value, count), None)
        return count

    for value, step in zip(values, (-1, 1), strict=True):
        if value:
            counts[value] = (counts.get(value) or take(value)) + step
    start, end = rows.range_of(log, RANK, revision)
    # A value has lost a user, so the most frequent omitted one may take its place.
    if values[0] and (runner_up := next(space.state.scan(start, end), None)) is not None:
        value = runner_up[0][len(start) + 4 :]
        counts[value] = take(value)
    ranked = rows.ranked(counts)
    for each in ranked[REACTION_COUNTS_MAX:]:
        space.put(rows.key(log, COUNT, revision, each.value), each.count.to_bytes(4), None)
        space.put(rows.rank_key(log, revision, each.value, each.count), keys.NO_ROW, None)
    return ranked[:REACTION_COUNTS_MAX]


def _resize(space: UserSpace, place: Place, revision: int, size_change: int) -> None:
    """Updates a log's size, unless the entry is yet to be counted. If that exceeds the quota, the timer is
    brought forward, so that one eviction serves many reactions."""
    log, previous = threads.load(space, place)
    if size_change and log.is_sized(revision):
        sizes.add(space, place, log, size_change)
        due_ms = space.clock_ms + EVICTION_DELAY_MS
        if due_ms < log.due_ms and log_sweep.needs_work(space, place, log):
            threads.reschedule(space, place, log, due_ms)
        space.put(place.thread(), log.encode(), previous)


def remove_user(space: UserSpace, log: Place, user_id: str, through_ms: int) -> Iterator[int]:
    """Removes the reactions that a user has set up to a time (0: all). Yields 1 for each, and otherwise 0."""
    for row_key, row in queues.rows_in_steps(space.state, *rows.user_range(log, user_id)):
        revision = keys.seq_of_row(row_key)
        if 0 < through_ms < int.from_bytes(row):
            yield 0
        elif space.get(rows.key(log, SUMMARY, revision)) is None:  # the message is gone, and awaits `_purge`
            _store_value(space, log, revision, user_id, b"")
            yield 0
        else:
            change(space, log, revision, user_id, b"", 0)
            import_rows.forget_reaction(space, log, revision, user_id)
            yield 1


def drop(space: UserSpace, log: Place, revision: int) -> None:
    """Removes the reactions to a message that is deleted or leaves its log. The caller updates the log's
    size. Readers start at the summary, so a timer can delete the other rows."""
    if (found := rows.summary(space.state, log, revision)) is None:
        return
    space.write(rows.key(log, SUMMARY, revision), None)
    space.write(rows.changed_key(log, found.reactions.version, revision), None)
    changes = rows.head_key(log) + CHANGED
    # The head and the eviction's cursor are deleted with the log's last summary.
    if next(space.state.scan(changes, prefix_end(changes)), None) is None:
        space.write(rows.head_key(log), None)
        space.write(rows.head_key(log) + rows.EVICTION, None)
    elif (last := rows.last_change(space.state, log)) is not None:
        log_bytes = rows.size_of_log(space.state, log) - found.size_bytes
        space.write(rows.head_key(log), last.encode(log_bytes))
    if found.reactions.total <= _WITH_MESSAGE_MAX:
        _purge(space, log, revision)
    else:
        _purge_later(space, rows.key(log, REMOVED, revision))


def _purge_later(space: UserSpace, row_key: bytes) -> None:
    """Schedules `_purge`. The row holds the timer's deadline, from which a shard move rebuilds it."""
    space.write(row_key, space.clock_ms.to_bytes(8))
    timers.put(space, space.clock_ms, TIMER, row_key)


def _purge(space: UserSpace, log: Place, revision: int) -> bool:
    """Deletes the next rows of a removed message. Returns whether those were the last."""
    found = (
        (tag, row_key)
        for tag in (VALUE, COUNT, RANK)
        for row_key, _ in space.state.scan(*rows.range_of(log, tag, revision))
    )
    doomed = list(islice(found, _ROWS_AT_ONCE))
    for tag, row_key in doomed:
        if tag == VALUE:
            _store_value(space, log, revision, keys.last_part(row_key, rows.key(log, tag, revision)), b"")
        else:
            space.write(row_key, None)
    return len(doomed) < _ROWS_AT_ONCE


def _continue_purge(space: UserSpace, row_key: bytes) -> None:
    """Handles that timer. The log is a group's, because a direct message has at most 2 reactions."""
    if _purge(space, Place(keys.owner_prefix(row_key), b""), keys.seq_of_row(row_key)):
        space.write(row_key, None)
    else:
        _purge_later(space, row_key)


def _is_removal(row_key: bytes) -> bool:
    """Returns whether a key is that of a REMOVED row, which alone has a timer."""
    return row_key.startswith(keys.owner_prefix(row_key) + rows.TAG + b"\0" + REMOVED)


_KIND = Kind(USER, rows.TAG, "history", check=reaction_check.check_row)
_KIND._replace(export=history_export.export).declare()
_TIMER = Timer(TIMER, int.from_bytes, _continue_purge, _is_removal)
_KIND._replace(owner=keys.RowKind.GROUP_HISTORY, timers=[_TIMER]).declare()
