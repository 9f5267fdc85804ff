"""Invariant checks of the history rows of one user or group."""

from __future__ import annotations

from kvraft.machine.users.core import keys, timers
from kvraft.machine.users.core.invariants import (
    COUNTER_LAW,
    DANGLING_REFERENCE,
    MISPLACED_INDEX,
    UNREADABLE_ROW,
    Report,
)
from kvraft.machine.users.history import history_rows, unread
from kvraft.machine.users.history.history_rows import ENTRY, GROUP, MARKER, SILENT, SPAN, Place, Thread
from kvraft.v1 import message_pb2


def deadline(row: bytes) -> int:
    """Returns the deadline of the timer of a `Thread` row."""
    return history_rows.decode_thread(row).due_ms


class HistoryCheck:
    """Receives the rows of one owner in key order."""

    def __init__(self, report: Report, owner: bytes, subject: str) -> None:
        self.subject = subject
        self._report = report
        self._owner = owner
        self._place: Place | None = None
        """The thread whose rows are being checked."""
        self._thread: Thread | None = None
        self._last_number = self._unnumbered = 0
        self._silent = 0
        """Entries that need a SILENT row, less the rows seen."""
        self._unread = 0
        """The stored counts of the threads so far."""

    def row(self, rest: bytes, row: bytes) -> None:
        """Checks a row whose key continues with `rest` after the owner's prefix."""
        tag, name = rest[:1], rest[1:]
        if tag == history_rows.ACTIVITY:
            place = Place(self._owner, name[8:])
            thread = self._report.state.get(place.thread())
            if thread is None or history_rows.decode_thread(thread).listed_revision() != int.from_bytes(
                name[:8]
            ):
                self._found(MISPLACED_INDEX, place, "is listed at a revision that is not its last")
        elif tag == history_rows.ROWS:
            name, _, tail = name.partition(b"\0")
            self._thread_row(Place(self._owner, name), tail[:1], self._owner + rest, row)
        elif tag == history_rows.THREAD:
            self._head(Place(self._owner, name), history_rows.decode_thread(row))
        elif rest == history_rows.UNREAD:
            total = unread.find(self._report.state, self._owner)[0]
            self._report.compare(self.subject, "the unread total", total, self._unread)
        else:
            self._report.found(UNREADABLE_ROW, self.subject, f"row {rest.hex()} has an unknown kind")

    def finish(self) -> None:
        """Completes the check of the current thread."""
        if self._place is not None and self._silent:
            self._found(COUNTER_LAW, self._place, "its index of deleted messages and events is inconsistent")
        if self._place is not None and self._thread and self._thread.unnumbered != self._unnumbered:
            self._found(COUNTER_LAW, self._place, "its count of late entries is wrong")
        self._place, self._last_number, self._silent, self._unnumbered = None, 0, 0, 0

    def _head(self, place: Place, thread: Thread) -> None:
        state = self._report.state
        if state.get(timers.key(thread.due_ms, history_rows.TIMER, place.thread())) is None:
            self._found(MISPLACED_INDEX, place, "has no retention timer")
        if place.name and state.get(place.activity(thread.listed_revision())) is None:
            self._found(MISPLACED_INDEX, place, "is missing from the conversation list")
        if place.name.startswith(history_rows.DIRECT):
            self._unread += thread.unread
            uncounted, actual = unread.find(state, self._owner)[1], 0
            if not uncounted or place.name < uncounted:
                actual = unread.count(state, place, thread.unread_after(), thread.last_number)
            if thread.unread != actual:
                self._found(COUNTER_LAW, place, f"stores {thread.unread} unread messages instead of {actual}")
        if not place.name.startswith(GROUP):
            last_key = place.key(ENTRY, thread.last_revision)
            last = state.get(last_key)
            if last is None or history_rows.decode_entry(last_key, last).number != thread.last_number:
                self._found(COUNTER_LAW, place, f"its last entry is not number {thread.last_number}")

    def _thread_row(self, place: Place, tag: bytes, row_key: bytes, row: bytes) -> None:
        if place != self._place:
            self.finish()
            self._place, head = place, self._report.state.get(place.thread())
            self._thread = None if head is None else history_rows.decode_thread(head)
            if head is None:
                self._found(DANGLING_REFERENCE, place, "does not exist, but still has rows")
        if tag == ENTRY:
            self._entry(place, history_rows.decode_entry(row_key, row))
        elif tag == SILENT:
            self._silent -= 1
        elif tag == SPAN:
            if history_rows.decode_span(row).last_revision != keys.seq_of_row(row_key):
                self._found(MISPLACED_INDEX, place, "has a span under the wrong revision")
        elif tag != MARKER:
            self._found(UNREADABLE_ROW, place, f"row {row_key.hex()} has an unknown kind")

    def _entry(self, place: Place, entry: history_rows.Entry) -> None:
        self._silent += entry.kind != history_rows.MESSAGE and entry.is_numbered
        self._unnumbered += not entry.is_numbered
        previous, self._last_number = self._last_number, entry.number
        message_pb2.Message.FromString(entry.message)
        log = self._thread
        if log is None:
            return
        if entry.kind != history_rows.MESSAGE and 0 < log.messages_from <= entry.number:
            self._found(COUNTER_LAW, place, f"counts the entry at revision {entry.revision} as a message")
        if not log.trimmed_revision < entry.revision <= log.last_revision:
            self._found(COUNTER_LAW, place, f"has an entry at revision {entry.revision}, outside its range")
        elif (
            entry.revision > log.cleared_revision
            and entry.number != max(previous, log.floor_number) + entry.is_numbered
        ):
            self._found(COUNTER_LAW, place, f"lacks the entry before revision {entry.revision}")

    def _found(self, law: str, place: Place, detail: str) -> None:
        name = place.name[1:].decode(errors="replace")
        self._report.found(law, self.subject, f"conversation {name!r} {detail}" if name else detail)
