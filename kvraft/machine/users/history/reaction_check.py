"""Invariant checks of the rows of reactions."""

from __future__ import annotations

from collections import Counter

from kvraft.api.limits import REACTION_COUNTS_MAX
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.invariants import (
    COUNTER_LAW,
    DANGLING_REFERENCE,
    MISPLACED_INDEX,
    UNREADABLE_ROW,
    Report,
)
from kvraft.machine.users.history import entries, history_rows
from kvraft.machine.users.history import reaction_rows as rows
from kvraft.machine.users.history.history_rows import Place
from kvraft.machine.users.history.reaction_rows import BY_USER, CHANGED, COUNT, RANK, REMOVED, SUMMARY, VALUE
from kvraft.storage.interfaces import StateReader

_Problem = tuple[str, str]
"""An invariant, and how it is violated."""


def check_row(report: Report, row_key: bytes, _row: bytes) -> None:
    """Checks one row. Raises one of `UNREADABLE`."""
    if (found := rows.parts(row_key)) is not None and (problem := _problem(report, *found)) is not None:
        _found(report, found[0], *problem)


def finish(report: Report) -> None:
    """Completes the check of an owner's rows."""
    for head_key, difference in report.reaction_bytes.items():
        if difference and (found := rows.parts(head_key)) is not None:
            _found(report, found[0], COUNTER_LAW, "miscounts the size of its reactions")
    report.reaction_bytes.clear()


def _found(report: Report, log: Place, law: str, detail: str) -> None:
    owner_id, peer_id = keys.owner_of_row(log.owner), log.name[1:].decode(errors="replace")
    subject = f"user {owner_id}" if log.name else f"history of group {owner_id}"
    report.found(law, subject, f"conversation {peer_id!r} {detail}" if log.name else detail)


def _problem(report: Report, log: Place, tag: bytes, rest: bytes) -> _Problem | None:
    state, revision = report.state, int.from_bytes(rest[:8])
    if tag == SUMMARY:
        return _of_message(report, log, revision)
    if tag == CHANGED:
        summary = rows.summary(state, log, int.from_bytes(rest[8:]))
        is_right = summary is not None and summary.reactions.version == revision
    elif tag == BY_USER:
        is_right = bool(rows.value_of(state, log, int.from_bytes(rest[-8:]), rest[:-9].decode()))
    elif tag in (VALUE, COUNT, RANK):
        is_right = any(state.get(rows.key(log, each, revision)) is not None for each in (SUMMARY, REMOVED))
    elif tag == REMOVED:
        is_right = rows.summary(state, log, revision) is None
    elif tag == rows.EVICTION:
        is_right = rows.last_change(state, log) is not None
    elif not tag:
        report.reaction_bytes[rows.head_key(log)] += rows.size_of_log(state, log)
        is_right = any(state.scan(rows.key(log, CHANGED, 0), rows.key(log, RANK, 0)))
    else:
        return UNREADABLE_ROW, f"has a row of reactions with the unknown kind {tag.hex()}"
    return None if is_right else (DANGLING_REFERENCE, f"has the stray row {(tag + rest).hex()} of reactions")


def _rows(state: StateReader, log: Place, tag: bytes, revision: int) -> dict[bytes, bytes]:
    start, end = rows.range_of(log, tag, revision)
    return {row_key[len(start) :]: row for row_key, row in state.scan(start, end)}


def _of_message(report: Report, log: Place, revision: int) -> _Problem | None:
    state, summary = report.state, rows.summary(report.state, log, revision)
    assert summary is not None
    report.reaction_bytes[rows.head_key(log)] -= summary.size_bytes
    entry, stored = entries.find(state, log, revision), summary.reactions
    if entry is None or entry.kind != history_rows.MESSAGE:
        return DANGLING_REFERENCE, f"has reactions to revision {revision}, which is not a message"
    values = {user_id.decode(): value for user_id, value in _rows(state, log, VALUE, revision).items()}
    ranked = rows.ranked(Counter(values.values()))
    omitted = ranked[REACTION_COUNTS_MAX:]
    first_bytes = rows.SUMMARY_BYTES if values or summary.size_bytes else 0
    if (
        (stored.total, list(stored.counts)) != (len(values), ranked[:REACTION_COUNTS_MAX])
        or summary.size_bytes != first_bytes + sum(rows.size_of(*each) for each in values.items())
        or _rows(state, log, COUNT, revision) != {each.value: each.count.to_bytes(4) for each in omitted}
    ):
        return COUNTER_LAW, f"miscounts the reactions to revision {revision}"
    indexes = [
        rows.changed_key(log, stored.version, revision),
        *(rows.rank_key(log, revision, each.value, each.count) for each in omitted),
        *(rows.user_prefix(log, each) + revision.to_bytes(8) for each in values),
    ]
    last = rows.last_change(state, log)
    if last is None or last.version < stored.version or None in map(state.get, indexes):
        return MISPLACED_INDEX, f"has not indexed the reactions to revision {revision}"
    if not report.has_delays and any(state.get(keys.user_key(each)) is None for each in values):
        return DANGLING_REFERENCE, f"has a reaction to revision {revision} by a user who does not exist"
    return None
