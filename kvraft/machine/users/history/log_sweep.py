"""Applies changed quotas and default retention to idle logs, and schedules the packing of older ones.

Every log has a timer, so the timer index lists them all. A cell scans it in bounded steps, and wakes the logs
that are not counted or exceed a limit. It starts over when the limits change or shards have moved.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from hashlib import blake2b
from itertools import islice

from kvraft.machine import features, keys, sweeps
from kvraft.machine.users.core import placement, quotas, timers
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import entries, fullness, packing, retention_limits, sizes, threads
from kvraft.machine.users.history.history_rows import (
    BLOCK_BYTES,
    COUNTED,
    GROUP,
    TIMER,
    Place,
    Thread,
    place_of,
)
from kvraft.storage.interfaces import StateReader

TIMERS_AT_ONCE = 500
_SWEEP = "logs"
"""Its position is the quotas with their policy, a digest of the shard table, and a timer's key."""
_CURSOR_KEY = keys.sweep_key(_SWEEP)
_QUOTAS = struct.Struct(">QQ")


def _quotas(state: StateReader, level: int) -> bytes:
    limits = quotas.in_effect(state, level)
    policy = quotas.history_policy(state, level).encode() if level >= features.LASTING_HISTORY else b""
    return _QUOTAS.pack(limits.user_history_bytes, limits.group_history_bytes) + policy


def _position(state: StateReader, level: int) -> tuple[bytes, bytes] | None:
    """Returns the quotas and shard table that the sweep is for, and the key at which it resumes; None if it
    has nothing to do."""
    limits = _quotas(state, level)
    if (level < features.PACKED_HISTORY and not any(limits)) or placement.is_moving(state):
        return None
    subject = limits + blake2b(placement.table(state) or b"", digest_size=8).digest()
    stored = sweeps.cursor(state, _SWEEP, b"")
    start = stored[len(subject) :] if stored.startswith(subject) else timers.ALL[0]
    return (subject, start) if start < timers.ALL[1] else None


def is_pending(state: StateReader, level: int) -> bool:
    """Returns whether `step` has work."""
    return _position(state, level) is not None


def note_write(space: UserSpace) -> None:
    """Invalidates the cursor of a sweep for other quotas. If those were set again before the next sweep
    began, it would count as complete although this log has grown meanwhile."""
    stored = space.get(_CURSOR_KEY) or b""
    if len(stored) > 1 and not stored.startswith(_quotas(space.state, space.level)):
        sweeps.resume_after(space.state, _SWEEP, b"")


def step(space: UserSpace) -> Iterator[int]:
    """Examines the next timers."""
    if (position := _position(space.state, space.level)) is None:
        return
    subject, start = position
    found = list(islice(placement.served(space.state).scan(start, timers.ALL[1]), TIMERS_AT_ONCE))
    space.looked_at += 3 * len(found)
    for timer, _ in found:
        due_ms, kind, row_key = timers.parts(timer)
        if (
            kind == TIMER
            and due_ms > space.clock_ms
            and not (place := place_of(row_key)).name.startswith(GROUP)
            and space.get(row_key) is not None  # an erasure may hide it
        ):
            log, previous = threads.load(space, place)
            fullness.note_if_nearly_full(space, place)
            if needs_work(space, place, log) or _is_late_for_retention(space, place, log):
                threads.wake(space, place, log, previous)
            else:
                packing.adopt(space, place, log)
                if (row := log.encode()) != previous:
                    space.put(row_key, row, previous)
            yield 0
    sweeps.resume_after(
        space.state, _SWEEP, subject + (found[-1][0] if len(found) == TIMERS_AT_ONCE else timers.ALL[1])
    )


def needs_work(space: UserSpace, place: Place, log: Thread) -> bool:
    """Returns whether a quota applies to a log, and it is not counted or its owner must lose entries."""
    quota = sizes.quota_of(space.state, space.level, place)
    if not quota or log.sized_from != COUNTED:
        return quota > 0
    if not quotas.history_policy(space.state, space.level).evicts_history:
        return False
    if place.name:
        return sizes.kind_to_evict(space.state, place.owner, quota) is not None
    return log.blocks() * BLOCK_BYTES > quota


def _is_late_for_retention(space: UserSpace, place: Place, log: Thread) -> bool:
    """Returns whether the cluster's default retention deletes an entry before the log's timer fires."""
    policy = quotas.history_policy(space.state, space.level)
    if space.level < features.LASTING_HISTORY or not (policy.max_age_ms or policy.max_messages):
        return False
    age_ms, count = retention_limits.of_log(space, space.state, place)
    if log.last_number - log.floor_number + log.unnumbered - log.vanished > count:
        return True
    oldest = next(entries.scan(space.state, place, log.trimmed_revision, log.last_revision), None)
    return oldest is not None and oldest.accept_ms + age_ms < log.due_ms
