"""An index of rows by deadline, in replicated time.

    0e <due> <kind 1> <row key>

The row itself records its deadline, so the index belongs to no slot and can be rebuilt. The leader proposes
an `expire` command when the first deadline has passed (`due`).

A *background* timer has the highest bit of its deadline set. Such timers have their own budget in a command,
so a backlog of them delays no other timer.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import islice

from kvraft.machine import features, shards
from kvraft.machine.keys import BACKGROUND, TIMERS, prefix_end, timer_key
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader

_KIND_AT = len(TIMERS) + 8
ALL = (TIMERS, prefix_end(TIMERS))

WORK_MAX = 6_000
"""No further timer fires in a command once it has cost this much."""
BACKGROUND_WORK_MAX = 2_000
"""The same for background timers. A backlog is processed by one command after another, so every write may
wait for this much work."""
_TIMERS_MAX = 1_000

Handler = Callable[[UserSpace, bytes], Iterable[int] | None]
"""Receives the row key of a timer that has just been deleted, and may set a new one. It does a bounded
amount of work, or stops when the space `is_spent`. It may return steps."""

HANDLERS: dict[bytes, Handler] = {}
"""By kind of timer, which is one stored byte. `row_kinds.Kind.declare` adds them."""


def in_background(due_ms: int) -> int:
    """Returns the deadline of a background timer."""
    return BACKGROUND + due_ms


def parts(timer: bytes) -> tuple[int, bytes, bytes]:
    """Returns the deadline, kind and row key in the key of a timer."""
    return int.from_bytes(timer[1:_KIND_AT]), timer[_KIND_AT : _KIND_AT + 1], timer[_KIND_AT + 1 :]


def put(space: UserSpace, due_ms: int, kind: bytes, row_key: bytes) -> None:
    """Sets a timer that does not exist."""
    space.put(timer_key(due_ms, kind, row_key), b"", None)


def delete(space: UserSpace, due_ms: int, kind: bytes, row_key: bytes) -> None:
    """Cancels a timer, unless it has fired. One fires without effect while an erasure hides its row."""
    space.write(timer_key(due_ms, kind, row_key), None)


def move(space: UserSpace, before_ms: int, after_ms: int, kind: bytes, row_key: bytes) -> None:
    """Moves a row's timer from one deadline to another. 0 stands for no timer."""
    if before_ms and before_ms != after_ms:
        delete(space, before_ms, kind, row_key)
    if after_ms and before_ms != after_ms:
        put(space, after_ms, kind, row_key)


def _due(state: StateReader, clock_ms: int) -> Iterator[tuple[bytes, bytes]]:
    """Yields the due timers of served shards. They are background timers if `clock_ms` is `in_background`,
    and ordinary ones otherwise."""
    start = TIMERS + (clock_ms & BACKGROUND).to_bytes(8)
    return shards.served(state).scan(start, TIMERS + (clock_ms + 1).to_bytes(8))


def first_due_ms(state: StateReader, clock_ms: int) -> int | None:
    """Returns the earliest deadline that has passed, if any. It ignores background timers."""
    for timer, _ in _due(state, clock_ms):
        return parts(timer)[0]
    return None


def rows_at(state: StateReader, due_ms: int) -> Iterator[bytes]:
    """Yields the row keys of the served shards' timers with one deadline."""
    prefix = TIMERS + due_ms.to_bytes(8)
    return (parts(timer)[2] for timer, _ in shards.served(state).scan(prefix, prefix_end(prefix)))


def has_due(state: StateReader, clock_ms: int) -> bool:
    """Returns whether a deadline has passed."""
    return first_due_ms(state, clock_ms) is not None or has_due_in_background(state, clock_ms)


def has_due_in_background(state: StateReader, clock_ms: int) -> bool:
    """Returns whether the deadline of a background timer has passed."""
    return next(_due(state, in_background(clock_ms)), None) is not None


def fire(space: UserSpace) -> Iterator[int]:
    """Fires the timers that are due, earliest first, in steps (`registry.Steps`)."""
    yield from _fire(space, space.clock_ms, space.work + WORK_MAX)
    work_max = space.work + BACKGROUND_WORK_MAX
    while space.work < work_max and has_due_in_background(space.state, space.clock_ms):
        yield from _fire(space, in_background(space.clock_ms), work_max)


def _fire(space: UserSpace, clock_ms: int, work_max: int) -> Iterator[int]:
    space.work_max = work_max
    # A list, because the handlers write to the index.
    for timer, row in list(islice(_due(space.state, clock_ms), _TIMERS_MAX)):
        if space.work >= work_max:
            return
        if space.get(timer) is not None:  # an earlier handler may have cancelled it
            space.delete(timer, row)
            _, kind, row_key = parts(timer)
            if space.level < features.BUDGETS or space.get(row_key) is not None:  # see `delete`
                yield from HANDLERS[kind](space, row_key) or ()
            yield 0
