"""Declarations of the kinds of rows in `keys.OWNED`. Moves, checks, exports and erasure read them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from kvraft.machine import records, work
from kvraft.machine.keys import KEY_TIMER, KV, kv_user_key, timer_key
from kvraft.machine.users.core import keys, timers
from kvraft.machine.users.core.exports import Export
from kvraft.machine.users.core.invariants import MISPLACED_INDEX, Report
from kvraft.machine.users.core.space import UserSpace

USER = keys.RowKind.USER
_TAGGED = (USER, keys.RowKind.GROUP, keys.RowKind.GROUP_HISTORY)


class Timer(NamedTuple):
    """A kind of timer. `deadline` reads a row, and returns None if the timer is not set."""

    kind: bytes
    deadline: Callable[[bytes], int | None]
    handler: timers.Handler
    applies_to: Callable[[bytes], bool] = lambda _: True
    """Selects by key the rows that can have this timer."""


class Pass(NamedTuple):
    """A part of an erasure, which visits some of the user's rows in key order. Any visit may be the last of
    its command."""

    rank: int
    """Orders the passes, and with them the effects. It is unique, below 249, and stored in `erasing`."""
    prefix: bytes
    """What follows the user's key in the keys of these rows."""
    visit: Callable[[UserSpace, bytes, bytes], Iterable[int] | None]
    """Receives a key and its row, and does a bounded amount of work. It may return steps."""


class Kind(NamedTuple):
    """The rows with one tag. The tag is empty unless the owner is a user, a group or a group's history."""

    owner: keys.RowKind
    tag: bytes
    size_class: str
    """One of `KINDS` in `kvraft.storage.state.sizes`, which derives it from the tag. A test compares them."""
    timers: Sequence[Timer] = ()
    index_key: Callable[[bytes, bytes], bytes | None] | None = None
    """Given a key and a row, returns the key of the row's entry in an index of the cell, if any."""
    on_move: Callable[[UserSpace, bytes, bytes | None, bytes | None], None] | None = None
    """Updates other rows of the cell after a move wrote a row. Receives its key, value and previous value."""
    check: Callable[[Report, bytes, bytes], None] | None = None
    """Given a key and a row, checks more than that the timers and the index entry exist."""
    on_erase: Sequence[Pass] = ()
    """What an erasure must do before it deletes a user's rows."""
    export: Export | None = None
    """Kinds whose lines are interleaved share one, which runs once."""

    def declare(self) -> None:
        """Registers this kind and the handlers of its timers."""
        assert KINDS.setdefault((self.owner, self.tag), self) is self, f"tag {self.tag!r} is declared twice"
        for timer in self.timers:
            handler = timers.HANDLERS.setdefault(timer.kind, timer.handler)
            assert handler is timer.handler, f"timer kind {timer.kind!r} already has a handler"


KINDS: dict[tuple[int, bytes], Kind] = {}


def _key_deadline(row: bytes) -> int | None:
    """Keys have background timers, because any number of them can share a deadline."""
    return timers.in_background(records.deadline(row)) if records.has_deadline(row) else None


def _expire_key(space: UserSpace, row_key: bytes) -> None:
    row = space.get(row_key)
    assert row is not None, "a timer fires only for a row that exists"
    if row_key.startswith(KV):
        space.charge(work.of_row(row))
        space.space.delete(kv_user_key(row_key), row)
    else:  # it has an owner, so no watch sees it
        space.delete(row_key, row)


KEY_EXPIRY = Timer(KEY_TIMER, _key_deadline, _expire_key)
_KEYS = Kind(USER, b"", "keys", [KEY_EXPIRY])
"""The keys without an owner. They belong to no user, so this is not in `KINDS`."""


def of_row(row_key: bytes) -> Kind | None:
    """Returns the declaration of any row of the state, if it has one."""
    if row_key.startswith(KV):
        return _KEYS
    if not row_key.startswith(keys.OWNED[0]):
        return None
    tag_at = row_key.index(0, 4) + 1 if row_key[3] in _TAGGED else len(row_key)
    return KINDS.get((row_key[3], row_key[tag_at : tag_at + 1]))


def of_users() -> list[Kind]:
    """Returns the kinds of a user's rows, in key order."""
    return [KINDS[each] for each in sorted(KINDS) if each[0] == USER]


def index_keys(row_key: bytes, row: bytes) -> list[bytes]:
    """Returns the keys of the timers and the index entry of any row. Raises one of `UNREADABLE`."""
    if (kind := of_row(row_key)) is None:
        return []
    found = [entry] if kind.index_key and (entry := kind.index_key(row_key, row)) else []
    for timer in kind.timers:
        if timer.applies_to(row_key) and (due_ms := timer.deadline(row)) is not None:
            found.append(timer_key(due_ms, timer.kind, row_key))
    return found


def check(report: Report, subject: str, row_key: bytes, row: bytes) -> None:
    """Checks a row against its declaration, if it has one. Raises one of `UNREADABLE`."""
    for index_key in index_keys(row_key, row):
        if report.state.get(index_key) is None:
            what = "timer" if index_key.startswith(timers.ALL[0]) else "index entry"
            report.found(MISPLACED_INDEX, subject, f"row {row_key.hex()} has no {what}")
    if (kind := of_row(row_key)) is not None and kind.check:
        kind.check(report, row_key, row)
