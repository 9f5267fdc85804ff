"""Finding, replacing and removing the copy of a message in a queue, by the revision that accepted it.

Entries are in revision order, except for scheduled and redriven messages and those from other cells, which
join the queue late. A binary search is therefore tried first, and a linear one within the command's budget.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import islice

from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import queues
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.machine.users.queues.queue_rows import EntryRow

SCANNED_ROWS_MAX = 25_000
"""Rows that the linear searches of one command may read."""
_QUEUED, _SCHEDULED, _DEAD = b"e", b"v", b"l"


@dataclass(frozen=True, slots=True)
class Copy:
    """A queued, scheduled or dead-lettered copy, in an open queue that the caller closes."""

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
        row, growth = self.queue.row, size_bytes - self.entry.size_bytes
        return growth <= 0 or row.live_bytes + row.scheduled_bytes + growth <= queues.BYTES_MAX

    def replace(self, space: UserSpace, content: EntryRow) -> None:
        """Gives the copy the message and size of `content`, keeping its position and times."""
        growth = content.size_bytes - self.entry.size_bytes
        if self._tag == _QUEUED:
            self.queue.row.live_bytes += growth
        elif self._tag == _SCHEDULED:
            self.queue.row.scheduled_bytes += growth
        self.queue.release(self.entry)
        changed = replace(
            self.entry,
            size_bytes=content.size_bytes,
            body_id=content.body_id,
            body_owner=content.body_owner,
            message=content.message,
        )
        space.put(self.row_key, changed.encode(), self.row)

    def remove(self, space: UserSpace) -> None:
        """Deletes the copy."""
        if self._tag == _QUEUED:
            self.queue.take(keys.seq_of_row(self.row_key), self.row)
            self.queue.row.purged += 1
        elif self._tag == _SCHEDULED:
            self.queue.unschedule(self.row_key, self.row)
        else:
            space.delete(self.row_key, self.row)
            self.queue.row.dead_letters -= 1
        self.queue.release(self.entry)


class Search:
    """The search of one command for the copies of one message."""

    def __init__(self, space: UserSpace, revision: int, sender_id: str, message_id: str) -> None:
        self._space = space
        self._name = sender_id, message_id
        self._revision = revision
        self._rows_left = SCANNED_ROWS_MAX

    def find(self, user_id: str, device_id: str) -> Copy | None:
        """Returns the copy in a device's queue, if it is still there."""
        queue = OpenQueue(self._space, user_id, device_id)
        row = queue.row
        self._space.looked_at += 1
        found = self._bisect(queue)
        for count, bounds in (
            (row.scheduled, keys.scheduled_range(queue.key)),
            (row.dead_letters, keys.dead_letter_range(queue.key)),
            (row.live, keys.entry_range(queue.key, row.ack_floor + 1)),
        ):
            if found is None and count:
                found = self._scan(queue, bounds)
        return found

    def _bisect(self, queue: OpenQueue) -> Copy | None:
        low, high = queue.row.ack_floor + 1, queue.row.next_seq
        while low < high:
            middle = (low + high) // 2
            self._space.looked_at += 1
            found = queues.first_from(self._space.state, queue.key, middle, queue.row.next_seq)
            if found is None or (entry := EntryRow.decode(found[1])).revision > self._revision:
                high = middle
            elif entry.revision < self._revision:
                low = found[0] + 1
            else:
                copy = Copy(queue, keys.entry_key(queue.key, found[0]), found[1], entry)
                return copy if self._is_wanted(entry) else None
        return None

    def _is_wanted(self, entry: EntryRow) -> bool:
        """Messages from different cells can have the same revision."""
        message = queues.message_of(self._space.state, entry)
        return (message.sender_id, message.message_id) == self._name

    def _scan(self, queue: OpenQueue, bounds: tuple[bytes, bytes]) -> Copy | None:
        for row_key, row in islice(self._space.state.scan(*bounds), self._rows_left):
            self._rows_left -= 1
            self._space.looked_at += 1
            entry = EntryRow.decode(row)
            if entry.revision == self._revision and self._is_wanted(entry):
                return Copy(queue, row_key, row, entry)
        return None
