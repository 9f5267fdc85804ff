"""The log of one subscription in one shard.

An append never fails. While the cell's backlog exceeds the subscription's size limit, the partition that is
appended to drops its own oldest entries, so a busy conversation loses its events first. Everything that is
not urgent is done in bounded steps by the partition's timer: ending a lease, dropping old entries, finishing
an erasure, and removing the rows of a deleted subscription.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from itertools import islice

from kvraft.machine import features, sweeps, work
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.changes import change_export, change_rows, contents, subscriptions
from kvraft.machine.users.changes.change_rows import (
    EXPIRY_TIMER,
    HEAD_KEY_BYTES,
    HEAD_TIMER,
    Entry,
    Erasure,
    Totals,
    decode_entry,
    decode_head,
    decode_totals,
    entry_key,
    pending_key,
    pending_row,
    store_totals,
    subscription_of,
    totals_key_of,
)
from kvraft.machine.users.changes.subscriptions import Subscription
from kvraft.machine.users.core import keys, rewrites, timers
from kvraft.machine.users.core.row_kinds import Kind, Timer
from kvraft.machine.users.core.space import UserSpace
from kvraft.v1.message_pb2 import CHANGE_KIND_EDIT, CHANGE_KIND_REACTION

CHECK_MS = 60_000
"""A timer fires at least this often, because its subscription may have been changed or deleted."""
ENTRIES_AT_ONCE = 200
_WORK_AT_ONCE = 1_000
_ERASURES_AT_ONCE = 200
EDITS_WITH_CONTENT_MAX = 50


class Partition:
    """A partition while a command changes it. Only one of a subscription may be open at a time."""

    __slots__ = (
        "_count",
        "_due_ms",
        "_oldest_ms",
        "_pending",
        "_previous",
        "_size_bytes",
        "_space",
        "_totals",
        "_totals_row",
        "head",
        "key",
    )

    def __init__(self, space: UserSpace, head_key: bytes) -> None:
        self._space, self.key = space, head_key
        self._previous = space.get(head_key)
        self.head = head = decode_head(self._previous)
        self._count, self._size_bytes, self._due_ms = head.count(), head.size_bytes, head.due_ms
        self._pending, self._oldest_ms = pending_key(head_key, head), head.oldest_ms
        self._totals: Totals | None = None
        self._totals_row: bytes | None = None

    def append(self, entry: Entry, subscription: Subscription) -> None:
        """Adds an entry, and drops the oldest ones if the backlog is too large."""
        head, space = self.head, self._space
        if head.last == head.acknowledged:
            head.oldest_ms = entry.time_ms
        if head.last < head.first:
            self.wake_at(entry.time_ms + subscription.max_age_ms)
        head.last += 1
        entry.append_revision = space.revision
        self._put(entry_key(self.key, head.last), entry)
        if self._is_over(subscription):
            self.trim(subscription)

    def entries(self, first: int, last: int) -> Iterator[tuple[bytes, bytes]]:
        """Yields the rows of the stored entries from `first` through `last`."""
        bounds = change_rows.entry_range(self.key, max(first, self.head.first), last)
        return self._space.state.scan(*bounds)

    def trim(self, subscription: Subscription) -> None:
        """Drops a bounded number of entries that exceed the limits, and sets the timer for the next one."""
        head, clock_ms = self.head, self._space.clock_ms
        for _ in range(ENTRIES_AT_ONCE):
            if not head.count():
                return
            row_key, row = self._row(head.first)
            time_ms = decode_entry(row).time_ms
            if time_ms + subscription.max_age_ms > clock_ms and not self._is_over(subscription):
                self.wake_at(time_ms + subscription.max_age_ms)
                return
            self._remove_first(row_key, row)
            head.gap_ms = time_ms
            self.count_lost()
            if self._space.is_spent:
                break
        self.wake_at(clock_ms)

    def acknowledge(self) -> None:
        """Removes the leased entries, and ends the lease."""
        head = self.head
        while head.first <= head.leased_through:
            row_key, row = self._row(head.first)
            self._remove_first(row_key, row)
        head.acknowledged = head.leased_through
        head.lease_revision = head.hidden_until_ms = head.attempts = 0
        if head.lost():
            head.oldest_ms = head.gap_ms
        elif head.count():
            head.oldest_ms = decode_entry(self._row(head.first)[1]).time_ms

    def lease(self, duration_ms: int, events_max: int, bytes_max: int) -> tuple[int, int]:
        """Leases the gap and the oldest entries, up to a count and about a size. Returns both."""
        head = self.head
        head.lease_revision, head.attempts = self._space.revision, head.attempts + 1
        self.hide(duration_ms)
        events = 1 if head.lost() else 0
        if events + head.count() <= events_max and head.size_bytes <= bytes_max:  # no entry need be read
            head.leased_through = head.last
            return events + head.count(), head.size_bytes
        head.leased_through, size_bytes = head.first - 1, 0
        while head.leased_through < head.last and events < events_max and size_bytes < bytes_max:
            head.leased_through += 1
            row_key, row = self._row(head.leased_through)
            events, size_bytes = events + 1, size_bytes + len(row_key) + len(row)
            self._space.looked_at += 1
        return events, size_bytes

    def hide(self, duration_ms: int) -> None:
        """Keeps the partition from being leased for a time."""
        self.head.hidden_until_ms = self._space.clock_ms + duration_ms if duration_ms else 0
        if duration_ms:
            self.wake_at(self.head.hidden_until_ms)

    def count_lost(self) -> None:
        """Counts an event that was dropped, or could not be appended to its own partition."""
        totals = self._read_totals()
        totals.dropped += 1

    def with_content_of(self, message_revision: int) -> list[tuple[bytes, Entry]]:
        """Returns the entries with content of the messages that have this revision. Two cells may each have
        accepted one. Of their reactions it takes a bounded number, and `erase_reactions` the others."""
        stored, indexed = range(self.head.first, self.head.last + 1), self._indexed(message_revision)
        prefix = change_rows.by_message_prefix(self.key, message_revision, CHANGE_KIND_REACTION)
        for key, _ in islice(self._space.state.scan(prefix, prefix_end(prefix)), ENTRIES_AT_ONCE):
            indexed.append(keys.seq_of_row(key))
        at = bisect_left(stored, message_revision, key=self._append_revision)
        rows = [self._row(seq) for seq in dict.fromkeys((*stored[at : at + 1], *indexed))]
        found = [(row_key, decode_entry(row)) for row_key, row in rows]
        return [
            (row_key, entry)
            for row_key, entry in found
            if entry.flags & change_rows.HAS_CONTENT and entry.message_revision == message_revision
        ]

    def erase_reactions(self, deletion: Entry) -> None:
        """Leaves the remaining reactions to a deleted message to the timer. Readers withhold them at once."""
        prefix = change_rows.by_message_prefix(self.key, deletion.message_revision, CHANGE_KIND_REACTION)
        if (found := next(self._space.state.scan(prefix, prefix_end(prefix)), None)) is not None:
            digest = contents.message_digest(deletion)
            row_key = change_rows.erasure_key(self.key, self._space.revision, digest)
            self.erase([(row_key, digest, Erasure(keys.seq_of_row(found[0]), self.head.last))], 0)

    def limit_edits(self, message_revision: int) -> None:
        """Removes the content of a message's oldest edit if it has too many: a deletion rewrites them all."""
        indexed = self._indexed(message_revision)
        for seq in indexed if len(indexed) > EDITS_WITH_CONTENT_MAX else ():
            row_key, row = self._row(seq)
            entry = decode_entry(row)
            if entry.kind == CHANGE_KIND_EDIT:
                self.rewrite(row_key, contents.without_content(entry))
                return

    def rewrite(self, row_key: bytes, entry: Entry) -> None:
        """Replaces a stored entry with a copy that has no content."""
        previous, row = self._space.get(row_key), entry.encode()
        assert previous is not None, f"entry {row_key.hex()} is missing"
        self._unindex(row_key, decode_entry(previous))
        self._space.put(row_key, row, previous)
        self.head.size_bytes += len(row) - len(previous)

    def erasures(self) -> Iterator[tuple[bytes, bytes, Erasure]]:
        """Yields the row key, user digest and range of each unfinished erasure, oldest first."""
        for row_key, row in self._space.state.scan(*change_rows.erasure_range(self.key)):
            self._space.looked_at += 1
            yield row_key, *change_rows.decode_erasure(row_key, row)

    def erase(self, erasures: list[tuple[bytes, bytes, Erasure]], entries_max: int) -> None:
        """Continues the first erasure with some entries, and leaves the rest to the timer. The others that
        have reached these entries share the pass, so that many erasures do not read the backlog once each."""
        space, oldest = self._space, erasures[0][2]
        first = max(oldest.first, self.head.first)
        end = first + self._within_budget(first, entries_max)
        due = [each for each in erasures if first <= max(each[2].first, self.head.first) <= end]
        erased = {user: left.last for _, user, left in due}
        for key, row in list(self.entries(first, min(max(erased.values()), end - 1))):
            space.looked_at += 1 + work.of_row(row)
            entry = decode_entry(row)
            if (redacted := contents.without_erased(entry, keys.seq_of_row(key), erased)) is not entry:
                self.rewrite(key, redacted)
        for row_key, user, left in due:
            previous = space.get(row_key)
            if end <= left.last:
                space.put(row_key, left._replace(first=end).encode(), previous)
                self.head.erasures += previous is None
                self.wake_at(space.clock_ms)
            elif previous is not None:
                space.delete(row_key, previous)
                self.head.erasures -= 1
                if len(user) == contents.USER_DIGEST_BYTES:
                    # The files may have been rewritten since the erasure.
                    rewrites.note_user(space, user, left.time_ms)

    def wake_at(self, due_ms: int) -> None:
        """Makes the timer fire by this time."""
        if not self.head.due_ms:
            self.head.due_ms = (self._space.clock_ms // CHECK_MS + 1) * CHECK_MS  # all in one command
        self.head.due_ms = max(1, min(self.head.due_ms, due_ms))

    def maintain(self) -> None:
        """Does the work of the timer, which has just fired."""
        space, head = self._space, self.head
        self._due_ms = head.due_ms = 0
        subscription_id = subscription_of(self.key)
        if head.hidden_until_ms > space.clock_ms:
            self.wake_at(head.hidden_until_ms)
        else:
            head.hidden_until_ms = 0
        if (subscription := subscriptions.with_id(space.state, subscription_id)) is not None:
            self.trim(subscription)
        elif subscriptions.is_deleted(space.state, subscription_id):
            head.leased_through = min(
                head.last, head.first + self._within_budget(head.first, ENTRIES_AT_ONCE) - 1
            )
            self.acknowledge()
            self._read_totals().dropped = 0
            if head.count():
                self.wake_at(space.clock_ms)
        if head.erasures:
            self.erase(list(islice(self.erasures(), _ERASURES_AT_ONCE)), ENTRIES_AT_ONCE)
            self.wake_at(space.clock_ms)
        if head.last > head.acknowledged:
            self.wake_at(space.clock_ms + CHECK_MS)

    def close(self) -> None:
        """Writes the head, its timer and its index row, or deletes a head that needs no timer."""
        space, head = self._space, self.head
        if head.due_ms != self._due_ms:
            if self._due_ms:
                timers.delete(space, self._due_ms, HEAD_TIMER, self.key)
            timers.put(space, head.due_ms, HEAD_TIMER, self.key)
        self._update_index()
        if head.due_ms:
            if (row := head.encode()) != self._previous:
                space.put(self.key, row, self._previous)
        elif self._previous is not None:
            space.delete(self.key, self._previous)
        # A head exists exactly while it has a timer.
        partitions = (1 if head.due_ms else 0) - (self._previous is not None)
        events, size_bytes = head.count() - self._count, head.size_bytes - self._size_bytes
        if partitions or events or size_bytes or self._totals is not None:
            totals = self._read_totals()
            totals.partitions += partitions
            totals.events += events
            totals.size_bytes += size_bytes
            store_totals(space, totals_key_of(self.key), totals, self._totals_row)

    def _within_budget(self, first: int, entries_max: int) -> int:
        """Returns how many entries from `first` on one step may take. It is `entries_max` unless they are
        large."""
        if not entries_max or self._space.level < features.BUDGETS:
            return entries_max
        rows, taken = sweeps.take(self.entries(first, first + entries_max - 1), _WORK_AT_ONCE)
        return entries_max if taken < _WORK_AT_ONCE else len(rows)

    def _update_index(self) -> None:
        """Moves the partition's row in the index from which leases choose."""
        pending, oldest_ms = pending_key(self.key, self.head), self.head.oldest_ms
        if pending != self._pending or oldest_ms != self._oldest_ms:
            if self._pending is not None:
                self._space.delete(self._pending, pending_row(self._oldest_ms))
            if pending is not None:
                self._space.put(pending, pending_row(oldest_ms), None)

    def _read_totals(self) -> Totals:
        """Returns the cell's totals, which are read once and written by `close`."""
        if self._totals is None:
            self._totals_row = self._space.get(totals_key_of(self.key))
            self._totals = decode_totals(self._totals_row)
        return self._totals

    def _is_over(self, subscription: Subscription) -> bool:
        """Returns whether the subscription's backlog in this cell exceeds its limit, including this command's
        changes."""
        size_bytes = self._read_totals().size_bytes + self.head.size_bytes - self._size_bytes
        return size_bytes > subscription.max_bytes

    def _row(self, seq: int) -> tuple[bytes, bytes]:
        row_key = entry_key(self.key, seq)
        row = self._space.get(row_key)
        assert row is not None, f"entry {row_key.hex()} is missing"
        return row_key, row

    def _indexed(self, message_revision: int) -> list[int]:
        """Returns the sequence numbers in the index for a message, without its reactions."""
        prefix = change_rows.by_message_prefix(self.key, message_revision)
        seqs = [keys.seq_of_row(key) for key, _ in self._space.state.scan(prefix, prefix_end(prefix))]
        self._space.looked_at += len(seqs)
        return seqs

    def _append_revision(self, seq: int) -> int:
        return decode_entry(self._row(seq)[1]).append_revision

    def _by_message_key(self, row_key: bytes, entry: Entry) -> bytes:
        return change_rows.by_message_prefix(self.key, entry.message_revision, entry.kind) + row_key[-8:]

    def _put(self, row_key: bytes, entry: Entry) -> None:
        """Stores a new entry with its index row and expiry timer."""
        row = entry.encode()
        self._space.put(row_key, row, None)
        self.head.size_bytes += len(row_key) + len(row)
        if entry.is_indexed():
            self._space.put(self._by_message_key(row_key, entry), keys.NO_ROW, None)
        if entry.expire_ms:
            timers.put(self._space, entry.expire_ms, EXPIRY_TIMER, row_key)

    def _unindex(self, row_key: bytes, entry: Entry) -> None:
        """Deletes an entry's index row, and its expiry timer unless that has just fired."""
        space = self._space
        if entry.is_indexed():
            space.delete(self._by_message_key(row_key, entry), keys.NO_ROW)
        if entry.expire_ms:
            timers.delete(space, entry.expire_ms, EXPIRY_TIMER, row_key)

    def _remove_first(self, row_key: bytes, row: bytes) -> None:
        self._unindex(row_key, decode_entry(row))
        self._space.delete(row_key, row)
        self._space.looked_at += work.of_row(row)
        self.head.first += 1
        self.head.size_bytes -= len(row_key) + len(row)


def _maintain(space: UserSpace, row_key: bytes) -> None:
    partition = Partition(space, row_key)
    partition.maintain()
    partition.close()


def _expire_content(space: UserSpace, row_key: bytes) -> None:
    """Handles an entry's timer: its content must not outlive the message. The event itself stays."""
    partition = Partition(space, row_key[:HEAD_KEY_BYTES])
    partition.rewrite(row_key, contents.without_content(decode_entry(space.get(row_key) or b"")))
    partition.close()


_HEAD_TIMER = Timer(
    HEAD_TIMER, lambda row: decode_head(row).due_ms, _maintain, lambda key: len(key) == HEAD_KEY_BYTES
)
_EXPIRY_TIMER = Timer(
    EXPIRY_TIMER,
    lambda row: decode_entry(row).expire_ms or None,
    _expire_content,
    lambda key: key.startswith(change_rows.ENTRY, HEAD_KEY_BYTES),
)
_KIND = Kind(keys.RowKind.CHANGES, b"", "change_feed", [_HEAD_TIMER, _EXPIRY_TIMER])
_KIND._replace(on_move=change_rows.count_moved, export=change_export.export).declare()
