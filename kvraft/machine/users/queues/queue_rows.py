"""The rows of a queue and its messages. This is a disk format: every node must write the same bytes.

Every node reads and writes them for every message, so they have a fixed layout: it is cheaper than protobuf,
and an acknowledged message need not be parsed.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

# The fields in order, little-endian. Those that are usually 0 come last, because trailing zeros are omitted.
_QUEUE = struct.Struct("<QQIIQQQQQQQIIIQIQQQQQI")
_QUEUE_BYTES = _QUEUE.size
_BUSY_QUEUE = struct.Struct(_QUEUE.format[:7])
"""The first six fields. Sending and acknowledging leave the others at 0."""
_BUSY_QUEUE_BYTES = _BUSY_QUEUE.size
_PADDING = bytes(_BUSY_QUEUE_BYTES)
# The numbers and flags in order, and the lengths of the three strings. The strings, the sources and the
# message follow. The second flag byte holds `own_expiry` in bit 0, `was_scheduled` in bit 1, and the length
# of the sources, which is a multiple of 8. `locator` takes the place of `dead_ms` if `attempts` is 0.
_ENTRY = struct.Struct("<IQQQ?BQQBBBH")
_ENTRY_BYTES = _ENTRY.size
_LOCATOR = struct.Struct("<Q")
_LOCATOR_AT = struct.calcsize(_ENTRY.format[:8])


@dataclass
class QueueRow:
    """The state of a queue, stored from its first message on. The counters are those of `Queue`."""

    next_seq: int = 1
    due_ms: int = 0
    """The queue's time in the deadline index, before which nothing expires or is due; 0 if not indexed."""
    live: int = 0
    live_bytes: int = 0
    ack_floor: int = 0
    """All messages up to this sequence number are removed."""
    acked: int = 0
    default_from_seq: int = 0
    """Where the search for the next expiring message with the default TTL starts: no earlier message has that
    TTL. These expire in queue order; all others are in the expiry index."""
    expired: int = 0
    collapsed: int = 0
    dead: int = 0
    purged: int = 0
    scheduled: int = 0
    scheduled_bytes: int = 0
    dead_letters: int = 0
    suspect_seq: int = 0
    """The oldest message, whose failed deliveries `attempts` counts."""
    attempts: int = 0
    skipped: int = 0
    """The number of skipped sequence numbers (`sequences`). This and the next two are 0 below level 2."""
    skipped_after_seq: int = 0
    skipped_through_seq: int = 0
    """The most recently skipped range."""
    push: int = 0
    """The device's state in the push feed (`push_feed`); 0 without a push token."""
    dropped: int = 0
    indexed: int = 0
    """How many of the scheduled messages have an index row (`locators`)."""

    def skip_through(self, seq: int) -> None:
        """Makes the next sequence number greater than `seq`."""
        last_seq = self.next_seq - 1
        if seq <= last_seq:
            return
        if last_seq != self.skipped_through_seq:
            self.skipped_after_seq = last_seq
        self.skipped_through_seq = seq
        self.skipped += seq - last_seq
        self.next_seq = seq + 1
        if not self.live:
            self.ack_floor = seq

    @staticmethod
    def decode(row: bytes) -> QueueRow:
        """Decodes a row. Raises struct.error."""
        return decode_queue(row)

    def encode(self) -> bytes:
        """Returns the row."""
        if not (
            (self.default_from_seq or self.expired or self.collapsed or self.dead or self.purged)
            or (
                self.scheduled
                or self.scheduled_bytes
                or self.dead_letters
                or self.suspect_seq
                or self.attempts
                or self.dropped
                or self.indexed
            )
            or (self.skipped or self.skipped_after_seq or self.skipped_through_seq or self.push)
        ):
            row = _BUSY_QUEUE.pack(
                self.next_seq, self.due_ms, self.live, self.live_bytes, self.ack_floor, self.acked
            )
            return row.rstrip(b"\0")
        return _QUEUE.pack(
            self.next_seq,
            self.due_ms,
            self.live,
            self.live_bytes,
            self.ack_floor,
            self.acked,
            self.default_from_seq,
            self.expired,
            self.collapsed,
            self.dead,
            self.purged,
            self.scheduled,
            self.scheduled_bytes,
            self.dead_letters,
            self.suspect_seq,
            self.attempts,
            self.skipped,
            self.skipped_after_seq,
            self.skipped_through_seq,
            self.push,
            self.dropped,
            self.indexed,
        ).rstrip(b"\0")


def decode_queue(row: bytes) -> QueueRow:
    """`QueueRow.decode` as a function, which compiled code calls directly."""
    if len(row) <= _BUSY_QUEUE_BYTES:
        next_seq, due_ms, live, live_bytes, ack_floor, acked = _BUSY_QUEUE.unpack_from(row + _PADDING)
        return QueueRow(next_seq, due_ms, live, live_bytes, ack_floor, acked)
    return QueueRow(*_QUEUE.unpack(row.ljust(_QUEUE_BYTES, b"\0")))


@dataclass
class EntryRow:
    """A queued, scheduled or dead message. Times are replicated time."""

    size_bytes: int
    """Its size for the quota."""
    revision: int
    """The revision that accepted it."""
    accept_ms: int
    expire_ms: int
    """0 for a scheduled message whose default TTL starts when it is due."""
    request_receipt: bool
    """Copied from the message, so that an acknowledgement need not parse it."""
    own_expiry: bool = False
    """Whether it has a custom TTL, and therefore a row in the expiry index."""
    body_id: int = 0
    """The ID of its shared body (`bodies`), or 0 if `message` holds the body."""
    dead_ms: int = 0
    """When it became a dead letter."""
    attempts: int = 0
    """The number of failed deliveries of a dead letter."""
    body_owner: str = ""
    """The user whose queues share the body; empty if several users share it."""
    collapse_key: str = ""
    reason: str = ""
    """The reason for the last failure of a dead letter."""
    message: bytes = b""
    """An encoded `Message`."""
    sources: bytes = b""
    """Whose shares of the queue it counts against (`shares`), if any."""
    was_scheduled: bool = False
    """Whether it was queued later than `revision`. False below feature level 3."""
    is_expendable: bool = False
    """Whether it is an `edited` event whose message is not in the history when the event expires."""
    locator: int = 0
    """How a search finds it (`locators`). 0 for a dead letter."""

    @staticmethod
    def decode(row: bytes) -> EntryRow:
        """Decodes a row. Raises struct.error or UnicodeDecodeError."""
        return decode_entry(row)

    def encode(self) -> bytes:
        """Returns the row."""
        owner = key = reason = b""
        if self.body_owner or self.collapse_key or self.reason:
            owner, key, reason = self.body_owner.encode(), self.collapse_key.encode(), self.reason.encode()
        numbers = _ENTRY.pack(
            self.size_bytes,
            self.revision,
            self.accept_ms,
            self.expire_ms,
            self.request_receipt,
            self.own_expiry + 2 * self.was_scheduled + 4 * self.is_expendable + len(self.sources),
            self.body_id,
            self.dead_ms if self.attempts else self.locator,
            self.attempts,
            len(owner),
            len(key),
            len(reason),
        )
        return b"".join((numbers, owner, key, reason, self.sources, self.message))


def decode_entry(row: bytes) -> EntryRow:
    """`EntryRow.decode` as a function, which compiled code calls directly."""
    size, revision, accepted, expiry, receipt, flags, body, died, attempts, owner, key, reason = (
        _ENTRY.unpack_from(row)
    )
    entry = EntryRow(size, revision, accepted, expiry, receipt, flags & 1 == 1, body, died, attempts)
    if not attempts:
        entry.locator, entry.dead_ms = died, 0
    key_at = _ENTRY_BYTES + owner
    reason_at = key_at + key
    message_at = reason_at + reason
    if message_at > _ENTRY_BYTES:
        entry.body_owner = row[_ENTRY_BYTES:key_at].decode()
        entry.collapse_key = row[key_at:reason_at].decode()
        entry.reason = row[reason_at:message_at].decode()
    if flags > 1:
        entry.was_scheduled = flags & 2 == 2
        entry.is_expendable = flags & 4 == 4
        entry.sources = row[message_at : message_at + (flags & ~7)]
        message_at += len(entry.sources)
    entry.message = row[message_at:]
    return entry


def with_locator(row: bytes, locator: int) -> bytes:
    """Returns the row of an entry with another `locator`."""
    return row[:_LOCATOR_AT] + _LOCATOR.pack(locator) + row[_LOCATOR_AT + _LOCATOR.size :]
