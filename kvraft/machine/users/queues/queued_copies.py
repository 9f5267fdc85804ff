"""Finding, replacing and removing the versions of a message in a queue: its copy and its `edited` events.

The copy is found through `locators`, and the event through its collapse key. Only dead letters and entries
from below feature level 3 need a linear search.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator
from dataclasses import dataclass, field, replace
from itertools import islice

from kvraft.machine import features
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.rows import devices_of
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import collapse_keys, locators, queues
from kvraft.machine.users.queues.open_queue import DEFAULT_TTL_MS, OpenQueue
from kvraft.machine.users.queues.queue_rows import EntryRow, decode_entry
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import admin_pb2, message_pb2

SCANNED_ROWS_MAX = 25_000
"""Below feature level 3, the rows that the linear searches of one command may read."""
_CLOCK_SKEW_MS_MAX = 600_000
_BATCH_ROWS_MAX = 256
_QUEUED, _SCHEDULED, _DEAD = b"e", b"v", b"l"


@dataclass(frozen=True, slots=True)
class Copy:
    """A queued, scheduled or dead-lettered entry, in an open queue that the caller closes."""

    queue: OpenQueue
    row_key: bytes
    row: bytes
    entry: EntryRow

    @property
    def _tag(self) -> bytes:
        return self.row_key[len(self.queue.key) :][:1]

    @property
    def device(self) -> tuple[str, str]:
        """User ID and device ID of the queue."""
        return self.queue.user_id, self.queue.device_id

    @property
    def is_scheduled(self) -> bool:
        """Whether the device cannot have seen it yet."""
        return self._tag == _SCHEDULED

    def fits(self, size_bytes: int) -> bool:
        """Returns whether the queue's quota allows the copy to have this size."""
        return self.queue.may_grow(self.entry, size_bytes - self.entry.size_bytes)

    def replace(self, space: UserSpace, content: EntryRow) -> None:
        """Gives the copy the message and size of `content`, keeping its position and times."""
        growth = content.size_bytes - self.entry.size_bytes
        if self._tag == _DEAD:
            self.queue.count_dead(self.entry, 0, growth)
        else:
            self.queue.resize(self.entry, growth, self.is_scheduled)
        self.queue.release(self.entry)
        changed = replace(
            self.entry,
            size_bytes=content.size_bytes,
            body_id=content.body_id,
            body_owner=content.body_owner,
            message=content.message,
        )
        space.put(self.row_key, changed.encode(), self.row)

    def renumber(self, space: UserSpace, revision: int) -> None:
        """Gives a queued or dead-lettered copy a later revision, keeping its position."""
        entry, seq = self.entry, keys.seq_of_row(self.row_key)
        if entry.locator not in (0, entry.revision):
            space.delete(locators.late_key(self.queue.key, entry.revision, seq), keys.NO_ROW)
        if entry.locator not in (0, revision):
            space.put(locators.late_key(self.queue.key, revision, seq), keys.NO_ROW, None)
        space.put(self.row_key, replace(entry, revision=revision).encode(), self.row)

    def remove(
        self, space: UserSpace, outcome: admin_pb2.MessageOutcome, *, is_superseded: bool = False
    ) -> None:
        """Deletes the entry. A queued one counts as collapsed if it `is_superseded`, or else as purged."""
        if self._tag == _QUEUED:
            self.queue.take(keys.seq_of_row(self.row_key), self.row)
            self.queue.row.collapsed += is_superseded
            self.queue.row.purged += not is_superseded
        elif self._tag == _SCHEDULED:
            self.queue.unschedule(self.row_key, self.row)
        else:
            space.delete(self.row_key, self.row)
            self.queue.count_dead(self.entry, -1, -self.entry.size_bytes)
        self.queue.discard(self.entry, outcome)


@dataclass(slots=True)
class Versions:
    """What one queue holds of a message."""

    queue: OpenQueue
    copy: Copy | None = None
    edits: dict[bytes, Copy] = field(default_factory=dict)
    """Its `edited` events, by row key."""


def search_work(state: StateReader, user_ids: Iterable[str]) -> int:
    """Returns the number of entries that a search in these users' queues reads at most."""
    rows = (queues.find(state, *device) for user_id in user_ids for device in devices_of(state, user_id))
    return sum(row.live + row.scheduled + row.dead_letters for row in rows)


class Search:
    """The search of one command for the versions of the message that an event edits or deletes.

    `accept_ms` is when the message was accepted, or 0 if that is unknown."""

    def __init__(self, space: UserSpace, event: message_pb2.Message, accept_ms: int) -> None:
        target = queues.target_of(event)
        self._space = space
        self._name = event.sender_id, target.message_id
        self._destination = event.user_id, event.group_id
        self._revision = target.revision
        self._origin = locators.origin(event.sender_id, event.group_id)
        self._accept_ms = accept_ms
        self._rows_left = SCANNED_ROWS_MAX
        self._bodies: dict[tuple[str, int], bool] = {}
        """By shared body, whether it is an `edited` event of the message."""
        self.edit_key = collapse_keys.of_edits(event)
        """The collapse key of the message's `edited` events."""

    def find(self, user_id: str, device_id: str) -> Generator[int, None, Versions]:
        """Returns the versions in a device's queue, in steps."""
        space = self._space
        queue = OpenQueue(space, user_id, device_id)
        space.looked_at += 1
        found, row = Versions(queue), queue.row
        if space.level < features.MESSAGE_LIFETIME:
            found.copy = self._bisect(queue, row.next_seq) or self._scan_within_budget(queue)
            return found
        for row_key, encoded in self._candidates(queue):
            space.looked_at += 1
            self._examine(found, row_key, encoded)
            if found.copy is not None:
                break
        if keyed := collapse_keys.find(space, queue.key, self.edit_key):
            self._examine(found, keys.entry_key(queue.key, keyed[0]), keyed[1])
        if row.dead_letters:
            yield from self._scan(found, *keys.dead_letter_range(queue.key))
        if row.scheduled > row.indexed and found.copy is None:
            yield from self._scan(found, *keys.scheduled_range(queue.key))
        # Entries from below feature level 3 have no locator, and lie at the front of the queue.
        first = space.get(keys.entry_key(queue.key, row.ack_floor + 1))
        if first is not None and not decode_entry(first).locator:
            end = locators.seek(space.state, queue.key, row, 1)
            found.copy = found.copy or self._bisect(queue, end)
            if not self._is_complete(found):
                yield from self._scan(found, *keys.entry_range(queue.key, row.ack_floor + 1, end))
        return found

    def _candidates(self, queue: OpenQueue) -> Iterator[tuple[bytes, bytes]]:
        """Yields the rows that can be the copy, according to their locators."""
        state, row = self._space.state, queue.row
        if row.indexed:
            yield from locators.scheduled(state, queue.key, self._origin, self._revision)
        if row.live:
            yield from locators.late(state, queue.key, self._revision)
            self._space.looked_at += row.live.bit_length()
            seq = locators.seek(state, queue.key, row, self._revision)
            while (found := queues.first_from(state, queue.key, seq, row.next_seq)) is not None:
                if decode_entry(found[1]).locator != self._revision:
                    return
                yield keys.entry_key(queue.key, found[0]), found[1]
                seq = found[0] + 1

    def _is_complete(self, found: Versions) -> bool:
        """Returns whether the unindexed entries can hold nothing more of the message. An `edited` event from
        below feature level 3 has no collapse key, but has set the copy's `edit_time`."""
        if found.copy is None:
            return False
        return any(each.entry.collapse_key for each in found.edits.values()) or not queues.message_of(
            self._space.state, found.copy.entry
        ).HasField("edit_time")

    def _bisect(self, queue: OpenQueue, end: int) -> Copy | None:
        """Searches the entries before `end` by revision, which misses late ones."""
        low, high = queue.row.ack_floor + 1, end
        while low < high:
            middle = (low + high) // 2
            self._space.looked_at += 1
            found = queues.first_from(self._space.state, queue.key, middle, end)
            if found is None or (entry := decode_entry(found[1])).revision > self._revision:
                high = middle
            elif entry.revision < self._revision:
                low = found[0] + 1
            else:
                copy = Copy(queue, keys.entry_key(queue.key, found[0]), found[1], entry)
                return copy if self._is_copy(entry) else None
        return None

    def _scan(self, found: Versions, start: bytes, end: bytes) -> Iterator[int]:
        """Examines a range from its end. Queued entries are examined back to the time of the message."""
        is_queued, count = start[len(found.queue.key) :].startswith(_QUEUED), 4
        while rows := list(islice(self._space.state.scan(start, end, reverse=True), count)):
            self._space.looked_at += len(rows)
            for row_key, row in rows:
                entry = self._examine(found, row_key, row)
                if is_queued and self._was_queued_earlier(entry):
                    return
            end, count = rows[-1][0], min(2 * count, _BATCH_ROWS_MAX)
            yield 0

    def _was_queued_earlier(self, entry: EntryRow) -> bool:
        """Returns whether an entry was queued before the message, which ends a backward scan. The default
        expiry shows when it was queued, possibly by another cell's clock, hence the margin."""
        queued_ms = entry.expire_ms - DEFAULT_TTL_MS
        is_older = entry.revision < self._revision and queued_ms + _CLOCK_SKEW_MS_MAX < self._accept_ms
        return is_older and not entry.own_expiry

    def _examine(self, found: Versions, row_key: bytes, row: bytes) -> EntryRow:
        """Adds a row to `found` if it is the copy or an `edited` event. Returns its entry."""
        entry = decode_entry(row)
        if self._is_copy(entry):
            found.copy = Copy(found.queue, row_key, row, entry)
        elif entry.revision > self._revision and self._is_edit(entry):
            found.edits[row_key] = Copy(found.queue, row_key, row, entry)
        return entry

    def _is_copy(self, entry: EntryRow) -> bool:
        """Returns whether an entry is the message. The revision is not enough, because messages from
        different cells can share one."""
        if entry.revision != self._revision:
            return False
        message = queues.shared_message(self._space, entry)
        return self._is_named(message, message.message_id)

    def _is_named(self, message: message_pb2.Message, message_id: str) -> bool:
        """Compares the sender, message ID and destination: a sender can use one ID for several
        destinations."""
        return (message.sender_id, message_id) == self._name and (
            (message.user_id, message.group_id) == self._destination
            or self._space.level < features.MESSAGE_LIFETIME
        )

    def _is_edit(self, entry: EntryRow) -> bool:
        """Returns whether an entry is an `edited` event of the message. A shared body is decoded only once
        for all queues."""
        if entry.collapse_key not in ("", self.edit_key):
            return False
        if not entry.body_id:
            return self._names_message(message_pb2.Message.FromString(entry.message))
        body = entry.body_owner, entry.body_id
        if body not in self._bodies:
            self._bodies[body] = self._names_message(queues.message_of(self._space.state, entry))
        return self._bodies[body]

    def _names_message(self, event: message_pb2.Message) -> bool:
        target = event.event.edited
        return target.revision == self._revision and self._is_named(event, target.message_id)

    def _scan_within_budget(self, queue: OpenQueue) -> Copy | None:
        """The linear search below feature level 3. All queues of a command share `SCANNED_ROWS_MAX`, so it
        can miss a copy."""
        row = queue.row
        for count, bounds in (
            (row.scheduled, keys.scheduled_range(queue.key)),
            (row.dead_letters, keys.dead_letter_range(queue.key)),
            (row.live, keys.entry_range(queue.key, row.ack_floor + 1)),
        ):
            for row_key, encoded in islice(self._space.state.scan(*bounds), count and self._rows_left):
                self._rows_left -= 1
                self._space.looked_at += 1
                if self._is_copy(entry := decode_entry(encoded)):
                    return Copy(queue, row_key, encoded, entry)
        return None
