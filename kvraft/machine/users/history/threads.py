"""Writing and deleting a `Thread` row, together with its timer."""

from __future__ import annotations

from kvraft.machine import features
from kvraft.machine.users.core import keys, timers
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import gaps, journal, packing, sizes
from kvraft.machine.users.history.history_rows import (
    DELIVERED,
    DROPPED,
    MARKER,
    MEMBERSHIPS,
    RECENT,
    TIMER,
    Place,
    Thread,
    decode_thread,
)
from kvraft.machine.users.queues import push_feed
from kvraft.v1.message_pb2 import Message


def load(space: UserSpace, place: Place) -> tuple[Thread, bytes]:
    """Returns a thread that exists, decoded and encoded."""
    row = space.get(place.thread())
    assert row is not None, f"thread {place.thread().hex()} is missing"
    return decode_thread(row), row


def reschedule(space: UserSpace, place: Place, thread: Thread, due_ms: int) -> None:
    """Moves the timer of a thread. The caller writes `thread`."""
    timers.delete(space, thread.due_ms, TIMER, place.thread())
    thread.due_ms = due_ms
    timers.put(space, due_ms, TIMER, place.thread())


def wake(space: UserSpace, place: Place, thread: Thread, previous: bytes) -> None:
    """Writes a thread, and makes its timer fire at once."""
    reschedule(space, place, thread, space.clock_ms)
    space.put(place.thread(), thread.encode(), previous)


def note_removal(space: UserSpace, log: Place) -> None:
    """Records in the journals of a log's readers that it has lost entries, so that their devices drop them
    too."""
    if log.name:
        journal.add(space, log.owner, log.name, journal.SUMMARY)
    else:
        for _ in journal.add_for_members(space, keys.owner_of_row(log.owner)):
            pass


def note_displacement(space: UserSpace, log: Place) -> None:
    """Tells the leader that a new entry has displaced others, which its delivery does not show. A group's
    notice is a message without an event (`node.cells.reaction_events`)."""
    owner_id = keys.owner_of_row(log.owner)
    if log.name:
        journal.notify(space, owner_id)
    elif space.level >= features.JOURNAL_WATCHES:
        space.touched.receipts.append(((owner_id, ""), Message(group_id=owner_id).SerializeToString()))


def store_or_delete(space: UserSpace, place: Place, thread: Thread, due_ms: int, previous: bytes) -> None:
    """Writes a thread that has no timer with a new one or, if `due_ms` is 0, deletes the empty thread."""
    if due_ms:
        thread.due_ms = due_ms
        timers.put(space, due_ms, TIMER, place.thread())
        space.put(place.thread(), thread.encode(), previous)
        return
    if place.name:
        space.delete(place.activity(thread.listed_revision()), keys.NO_ROW)
        journal.add(space, place.owner, place.name, journal.RESET)
        push_feed.note_removal(space, keys.owner_of_row(place.owner), place.name)
    for tag in (MARKER, MEMBERSHIPS, RECENT, DELIVERED, DROPPED):
        for row_key, row in list(space.state.scan(*place.all(tag))):
            space.delete(row_key, row)
    packing.cancel(space, place, thread)
    gaps.drop(space, place, thread, thread.last_number)
    sizes.add(space, place, thread, -thread.size_bytes)
    space.delete(place.thread(), previous)
