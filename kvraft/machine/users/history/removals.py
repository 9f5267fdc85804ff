"""Removes entries from a log with everything derived from them, and notifies higher layers of their files."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice

from kvraft.machine import features, work
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import gaps, sizes, unread, versions
from kvraft.machine.users.history.history_rows import (
    DISAPPEARING,
    ENTRY,
    MESSAGE,
    SILENT,
    Entry,
    Place,
    Thread,
    decode_entry,
)
from kvraft.v1.message_pb2 import Message

Listener = Callable[[UserSpace, str, int, Message], None]
"""Receives the ID of the user or group that owns the log, and the message with its revision. It is called at
most once for each log: when the entry is removed, or when it arrives too late to be stored. A deletion for
everyone is not reported, nor is the later removal of its placeholder."""

_LISTENERS: list[Listener] = []


def listener(function: Listener) -> Listener:
    """Registers a listener."""
    _LISTENERS.append(function)
    return function


def report(space: UserSpace, log: Place, revision: int, message: bytes) -> None:
    """Reports an encoded message that has left a log."""
    if space.level >= features.MESSAGE_LIFETIME and (decoded := Message.FromString(message)).HasField(
        "media"
    ):
        for notify in _LISTENERS:
            notify(space, keys.owner_of_row(log.owner), revision, decoded)


def oldest(space: UserSpace, place: Place, log: Thread) -> tuple[Entry, bytes] | None:
    """Returns the first entry of a log, decoded and encoded."""
    for row_key, row in space.state.scan(*place.between(ENTRY, log.trimmed_revision, log.last_revision)):
        return decode_entry(row_key, row), row
    return None


def remove_oldest(space: UserSpace, place: Place, log: Thread, entry: Entry, row: bytes) -> None:
    """Removes the result of `oldest`. The caller writes `log`."""
    _remove(space, place, log, entry, row)
    log.trimmed_revision, log.floor_number = entry.revision, max(log.floor_number, entry.number)
    gaps.drop(space, place, log, entry.number)


def remove_disappeared(space: UserSpace, place: Place, log: Thread, entries_max: int) -> int:
    """Removes up to `entries_max` entries whose disappear time has come. Returns the next such time, or 0.
    The caller writes `log`."""
    start, end = place.all(DISAPPEARING)
    due = list(islice(space.state.scan(start, place.key(DISAPPEARING, space.clock_ms + 1)), entries_max))
    for index_key, _ in due:
        row_key = place.key(ENTRY, keys.seq_of_row(index_key))
        row = space.get(row_key)
        assert row is not None, f"entry {row_key.hex()} is indexed by its disappear time, but missing"
        entry = decode_entry(row_key, row)
        # The floor of a direct conversation stays, because a late entry below it would be dropped.
        if not place.name and oldest(space, place, log) == (entry, row):
            remove_oldest(space, place, log, entry, row)
        else:
            _remove(space, place, log, entry, row)
            if entry.is_numbered:
                gaps.add(space, place, log, entry.number)
    for index_key, _ in space.state.scan(due[-1][0] if due else start, end):
        return max(int.from_bytes(index_key[len(start) : len(start) + 8]), space.clock_ms)
    return 0


def _remove(space: UserSpace, place: Place, log: Thread, entry: Entry, row: bytes) -> None:
    space.looked_at += work.of_row(row)
    space.delete(place.key(ENTRY, entry.revision), row)
    log.unnumbered -= not entry.is_numbered
    if entry.kind != MESSAGE and entry.is_numbered:
        space.delete(place.key(SILENT, entry.number), keys.NO_ROW)
    if unread.is_counted(log, entry):
        unread.add(space, place, log, -1)
    if log.is_sized(entry.revision):
        sizes.add(space, place, log, -sizes.of_entry(space.state, place, entry))
    versions.drop(space, place, entry)
    if (message := Message.FromString(entry.message)).HasField("disappear_time"):
        space.delete(place.disappearing(message.disappear_time.ToMilliseconds(), entry.revision), keys.NO_ROW)
    report(space, place, entry.revision, entry.message)
