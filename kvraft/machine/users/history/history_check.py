"""Invariant checks of the history rows of one user or group."""

from __future__ import annotations

from collections import Counter

from kvraft.machine.users.core import keys, row_kinds
from kvraft.machine.users.core.invariants import (
    COUNTER_LAW,
    DANGLING_REFERENCE,
    MISPLACED_INDEX,
    UNREADABLE_ROW,
    Report,
)
from kvraft.machine.users.history import entries, entry_blocks, gaps, history_rows, sizes, unread, versions
from kvraft.machine.users.history.history_rows import (
    DELIVERED,
    DISAPPEARING,
    DROPPED,
    ENTRY,
    GAP,
    GROUP,
    MARKER,
    MEMBERSHIPS,
    MISSED,
    RECENT,
    SILENT,
    SPAN,
    VERSION,
    VERSIONS,
    Place,
    Thread,
)
from kvraft.v1 import message_pb2


def further_entries(row_key: bytes, row: bytes) -> int:
    """Given any readable row, returns how many history entries it has besides the first."""
    log = history_rows.log_of_entries(row_key) if entry_blocks.is_block(row) else None
    return 0 if log is None else entry_blocks.Block(log, row).count - 1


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
        self._blocks = [0, 0]
        """The same for the sizes of stranger and contact conversations."""
        self._counts = Counter[bytes]()
        """For the current thread, by tag: the rows that its entries need, less those seen."""
        self._size_bytes = self._vanished = self._last_revision = 0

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
        elif rest.startswith(history_rows.RANKS):
            place = sizes.ranked(self._owner, self._owner + rest)[1]
            log = history_rows.decode_thread(self._report.state.get(place.thread()) or b"")
            if not log.size_bytes or sizes.rank_key(place, log, log.blocks()) != self._owner + rest:
                self._found(MISPLACED_INDEX, place, "is indexed under a size that it does not have")
        elif rest == history_rows.USAGE:
            totals = sizes.usage(self._report.state, self._owner)
            for kind, stored, actual in zip(("strangers'", "known"), totals, self._blocks, strict=True):
                self._report.compare(self.subject, f"the size of {kind} conversations", stored, actual)
        elif tag == history_rows.UNREAD or row_kinds.of_row(self._owner + rest) is None:
            self._report.found(UNREADABLE_ROW, self.subject, f"row {rest.hex()} has an unknown kind")

    def finish(self) -> None:
        """Completes the check of the current thread."""
        if self._place is not None and self._silent:
            self._found(COUNTER_LAW, self._place, "its index of deleted messages and events is inconsistent")
        if self._place is not None and self._thread and self._thread.unnumbered != self._unnumbered:
            self._found(COUNTER_LAW, self._place, "its count of late entries is wrong")
        if self._place is not None and self._thread and not self._place.name.startswith(GROUP):
            self._finish_log(self._place, self._thread)
        self._place, self._last_number, self._silent, self._unnumbered = None, 0, 0, 0
        self._size_bytes = self._vanished = self._last_revision = 0
        self._counts.clear()

    def _finish_log(self, place: Place, log: Thread) -> None:
        """Compares a log's size, gaps and index rows with what its entries require."""
        size_bytes = self._size_bytes + (sizes.THREAD_BYTES if log.sized_from else 0)
        if log.size_bytes != size_bytes:
            self._found(
                COUNTER_LAW, place, f"stores a size of {log.size_bytes} bytes instead of {size_bytes}"
            )
        if log.vanished != self._vanished:
            self._found(COUNTER_LAW, place, "its count of disappeared entries is wrong")
        if self._counts[DISAPPEARING]:
            self._found(MISPLACED_INDEX, place, "its index of disappearing entries is inconsistent")
        if self._counts[VERSIONS] or self._counts[VERSION]:
            self._found(DANGLING_REFERENCE, place, "its earlier versions do not match its entries")

    def _head(self, place: Place, thread: Thread) -> None:
        """Checks a `Thread` row against the conversation list, the unread count, the size index and its last
        entry."""
        state = self._report.state
        if place.name and state.get(place.activity(thread.listed_revision())) is None:
            self._found(MISPLACED_INDEX, place, "is missing from the conversation list")
        if place.name.startswith(history_rows.DIRECT):
            self._unread += thread.unread
            uncounted, actual = unread.find(state, self._owner)[1], 0
            if not uncounted or place.name < uncounted:
                actual = unread.count(state, place, thread.unread_after(), thread.last_number)
            if thread.unread != actual:
                self._found(COUNTER_LAW, place, f"stores {thread.unread} unread messages instead of {actual}")
            self._blocks[thread.is_contact] += thread.blocks()
            indexes = sizes.rank_key(place, thread, thread.blocks()), self._owner + history_rows.USAGE
            if thread.size_bytes and None in map(state.get, indexes):
                self._found(MISPLACED_INDEX, place, "is not charged to its user")
        if not place.name.startswith(GROUP):
            last = entries.find(state, place, thread.last_revision)
            if last is None:
                is_right = state.get(place.key(GAP, thread.last_number)) is not None
            else:
                is_right = last.number == thread.last_number
            if not is_right:
                self._found(COUNTER_LAW, place, f"its last entry is not number {thread.last_number}")

    def _thread_row(self, place: Place, tag: bytes, row_key: bytes, row: bytes) -> None:
        """Checks a row under a thread. The first row of another thread completes the check of the previous
        one."""
        if place != self._place:
            self.finish()
            self._place, head = place, self._report.state.get(place.thread())
            self._thread = None if head is None else history_rows.decode_thread(head)
            if head is None:
                self._found(DANGLING_REFERENCE, place, "does not exist, but still has rows")
        if tag == ENTRY:
            self._entries(place, keys.seq_of_row(row_key), entries.of_row(place, row_key, row))
        elif tag == SILENT:
            self._silent -= 1
        elif tag == SPAN:
            if history_rows.decode_span(row).last_revision != keys.seq_of_row(row_key):
                self._found(MISPLACED_INDEX, place, "has a span under the wrong revision")
        elif tag == GAP:
            self._vanished += keys.seq_of_row(row_key) - int.from_bytes(row)
        elif tag in (DISAPPEARING, VERSIONS, VERSION):
            self._counts[tag] -= 1
        elif tag == DELIVERED:
            if len(row) != 8 or row_key != place.prefix(DELIVERED):
                self._found(UNREADABLE_ROW, place, "has an invalid delivery marker")
        elif tag not in (DROPPED, MARKER, MEMBERSHIPS, MISSED, RECENT):
            self._found(UNREADABLE_ROW, place, f"row {row_key.hex()} has an unknown kind")

    def _entries(self, place: Place, key_revision: int, found: list[history_rows.Entry]) -> None:
        """Checks the entries of one row, which must ascend and end at the revision in its key."""
        revisions = [self._last_revision, *(each.revision for each in found)]
        self._last_revision = key_revision
        if revisions != sorted(set(revisions)) or revisions[-1] != key_revision:
            self._found(MISPLACED_INDEX, place, f"has entries out of order before revision {key_revision}")
        for entry in found:
            self._entry(place, entry)

    def _entry(self, place: Place, entry: history_rows.Entry) -> None:
        """Checks that an entry lies in its log's range, and that its number follows the previous one apart
        from gaps. Unread counts rely on that."""
        self._silent += entry.kind != history_rows.MESSAGE and entry.is_numbered
        self._unnumbered += not entry.is_numbered
        previous, self._last_number = self._last_number, entry.number
        message, log = message_pb2.Message.FromString(entry.message), self._thread
        if log is None:
            return
        self._derived_rows(place, log, entry, message)
        previous = max(previous, log.floor_number)
        if log.vanished:
            previous += sum(gaps.lengths(self._report.state, place, previous, entry.number))
        if entry.kind != history_rows.MESSAGE and 0 < log.messages_from <= entry.number:
            self._found(COUNTER_LAW, place, f"counts the entry at revision {entry.revision} as a message")
        if not log.trimmed_revision < entry.revision <= log.last_revision:
            self._found(COUNTER_LAW, place, f"has an entry at revision {entry.revision}, outside its range")
        elif entry.revision > log.cleared_revision and entry.number != previous + entry.is_numbered:
            self._found(COUNTER_LAW, place, f"lacks the entry before revision {entry.revision}")

    def _derived_rows(
        self, place: Place, log: Thread, entry: history_rows.Entry, message: message_pb2.Message
    ) -> None:
        """Counts the size, versions and disappear index row that an entry requires."""
        state = self._report.state
        if log.is_sized(entry.revision):
            self._size_bytes += sizes.of_entry(state, place, entry)
        if entry.has_versions:
            self._counts[VERSIONS] += 1
            self._counts[VERSION] += len(versions.listed(state, place, entry.revision)[:-1])
        if message.HasField("disappear_time"):
            self._counts[DISAPPEARING] += 1
            if state.get(place.disappearing(message.disappear_time.ToMilliseconds(), entry.revision)) is None:
                self._found(
                    MISPLACED_INDEX, place, f"will keep the entry at revision {entry.revision} too long"
                )

    def _found(self, law: str, place: Place, detail: str) -> None:
        name = place.name[1:].decode(errors="replace")
        self._report.found(law, self.subject, f"conversation {name!r} {detail}" if name else detail)
