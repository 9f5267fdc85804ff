"""The rows of a queue and its messages. This is a disk format: every node must write the same bytes.

Every node reads and writes them for every message, so they have a fixed layout: it is cheaper than protobuf,
and an acknowledged message need not be parsed.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

from kvraft.api import binary
from kvraft.api.binary import Layout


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
    absent_seq: int = 0
    """0 unless the device is absent (`absence`). The entries before this sequence number are pruned."""
    return_ms: int = 0
    """When its last absence ended."""
    pull_ms: int = 0
    """When a device that synchronizes last acknowledged a message without a session."""
    dead_bytes: int = 0
    """The size of the dead letters. 0 while all are from below feature level 9: they then count toward no
    limit or quota."""
    dead_scan_ms: int = 0
    """With many dead letters, the time before which they are not searched for expired ones."""
    jobs: int = 0
    job_bytes: int = 0
    """The queued, scheduled and dead messages that count as jobs (`queue_quotas`), and their size."""
    leased_seq: int = 0
    """No later message has been leased (`message_leases`)."""
    lease_due_ms: int = 0
    """No lease or retry delay ends before this time; 0 if there is none."""
    purged_seq: int = 0
    """The messages up to this sequence number are purged, but a timer may still be removing them."""

    def skip_through(self, seq: int) -> None:
        """Makes the next sequence number greater than `seq`."""
        last_seq = self.next_seq - 1
        if seq <= last_seq:
            return
        # A skip that directly follows the previous one extends its range.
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
        return _QUEUE.encode(self)


_QUEUE = Layout(QueueRow, "<QQIIQQQQQQQIIIQIQQQQQIQQQIQIIQQQ", True)
"""The fields that are usually 0 come last, because trailing zeros are omitted."""


def decode_queue(row: bytes) -> QueueRow:
    """`QueueRow.decode` as a function, which compiled code calls directly."""
    decoded: QueueRow = _QUEUE.decode(row)
    return decoded


def used_messages(row: QueueRow) -> int:
    """Returns the number of messages that count toward a queue's limit. Jobs have their own."""
    return row.live + row.scheduled + (row.dead_letters if row.dead_bytes else 0) - row.jobs


def used_bytes(row: QueueRow) -> int:
    """Returns the size of the messages that count toward a queue's limit."""
    return row.live_bytes + row.scheduled_bytes + row.dead_bytes - row.job_bytes


@dataclass
class _EntryHead:
    """The fixed part of an `EntryRow`. The three strings, the sources and the message follow."""

    size_bytes: int
    revision: int
    accept_ms: int
    expire_ms: int
    request_receipt: bool
    flags: int
    """`own_expiry`, `was_scheduled` and `is_expendable` in bits 0 to 2, plus the length of the sources, which
    is a multiple of 8, and `is_redundant` in bit 7."""
    body_id: int
    dead_ms_or_locator: int
    """The locator, unless it is a dead letter."""
    attempts: int
    """A dead letter's `attempts`, or `_QUEUED` plus the `failures` of a queued message that has some."""
    owner_bytes: int
    key_bytes: int
    reason_bytes: int


_ENTRY_HEAD = Layout(_EntryHead, "<IQQQ?BQQBBBH")
_ATTEMPTS_AT = struct.calcsize("<IQQQ?BQQ")
_QUEUED = 128
_SOURCES_BITS = 0x78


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
    """Whose quotas it counts against (`queue_quotas`), if any."""
    was_scheduled: bool = False
    """Whether it was queued later than `revision`. False below feature level 3."""
    is_expendable: bool = False
    """Whether it is an `edited` event whose message is not in the history when the event expires."""
    locator: int = 0
    """How a search finds it (`locators`). 0 for a dead letter."""
    is_redundant: bool = False
    """Whether a device that synchronizes can do without it (`absence`). False below feature level 6."""
    failures: int = 0
    """Its counted failures from before it was the oldest message. `QueueRow.attempts` then continues them."""

    @staticmethod
    def decode(row: bytes) -> EntryRow:
        """Decodes a row. Raises struct.error or UnicodeDecodeError."""
        return decode_entry(row)

    def encode(self) -> bytes:
        """Returns the row."""
        owner = key = reason = b""
        if self.body_owner or self.collapse_key or self.reason:
            owner, key, reason = self.body_owner.encode(), self.collapse_key.encode(), self.reason.encode()
        head = _EntryHead.__new__(_EntryHead)
        head.size_bytes, head.revision, head.request_receipt = (
            self.size_bytes,
            self.revision,
            self.request_receipt,
        )
        head.accept_ms, head.expire_ms = self.accept_ms, self.expire_ms
        head.attempts = _QUEUED + self.failures if self.failures else self.attempts
        head.flags = self.own_expiry + 2 * self.was_scheduled + 4 * self.is_expendable + len(self.sources)
        head.flags += 128 * self.is_redundant
        head.body_id, head.dead_ms_or_locator = self.body_id, self.dead_ms if self.attempts else self.locator
        head.owner_bytes, head.key_bytes, head.reason_bytes = len(owner), len(key), len(reason)
        strings = binary.joined(owner, key, reason)
        return binary.joined(_ENTRY_HEAD.encode(head), strings, self.sources, self.message)


def decode_entry(row: bytes) -> EntryRow:
    """`EntryRow.decode` as a function, which compiled code calls directly."""
    head, entry = _ENTRY_HEAD.decode(row), EntryRow.__new__(EntryRow)
    entry.size_bytes, entry.revision, entry.request_receipt = (
        head.size_bytes,
        head.revision,
        head.request_receipt,
    )
    entry.accept_ms, entry.expire_ms = head.accept_ms, head.expire_ms
    entry.attempts = 0 if head.attempts > _QUEUED else head.attempts
    entry.failures = head.attempts - _QUEUED if head.attempts > _QUEUED else 0
    entry.own_expiry, entry.was_scheduled = head.flags & 1 == 1, head.flags & 2 == 2
    entry.is_expendable, entry.body_id = head.flags & 4 == 4, head.body_id
    entry.is_redundant = head.flags & 128 == 128
    entry.dead_ms = head.dead_ms_or_locator if entry.attempts else 0
    entry.locator = 0 if entry.attempts else head.dead_ms_or_locator
    key_at = _ENTRY_HEAD.size + head.owner_bytes
    reason_at = key_at + head.key_bytes
    sources_at = reason_at + head.reason_bytes
    message_at = sources_at + (head.flags & _SOURCES_BITS)
    entry.body_owner = row[_ENTRY_HEAD.size : key_at].decode() if head.owner_bytes else ""
    entry.collapse_key = row[key_at:reason_at].decode() if head.key_bytes else ""
    entry.reason = row[reason_at:sources_at].decode() if head.reason_bytes else ""
    entry.sources = row[sources_at:message_at] if message_at > sources_at else b""
    entry.message = row[message_at:]
    return entry


def failures_of(row: bytes) -> int:
    """Returns an entry's `failures` without decoding it."""
    attempts = row[_ATTEMPTS_AT]
    return attempts - _QUEUED if attempts > _QUEUED else 0


def with_locator(row: bytes, locator: int) -> bytes:
    """Returns the row of an entry with another `locator`. Only the head is encoded again."""
    head = _ENTRY_HEAD.decode(row)
    head.dead_ms_or_locator = locator
    return binary.joined(_ENTRY_HEAD.encode(head), row[_ENTRY_HEAD.size :])


def with_sources(row: bytes, sources: bytes) -> bytes:
    """Returns the row of an entry with other `sources`. Only the head is encoded again."""
    head = _ENTRY_HEAD.decode(row)
    sources_at = _ENTRY_HEAD.size + head.owner_bytes + head.key_bytes + head.reason_bytes
    message_at = sources_at + (head.flags & _SOURCES_BITS)
    head.flags = head.flags & ~_SOURCES_BITS | len(sources)
    strings = row[_ENTRY_HEAD.size : sources_at]
    return binary.joined(_ENTRY_HEAD.encode(head), strings, sources, row[message_at:])
