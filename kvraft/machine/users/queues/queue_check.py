"""Invariant checks of queues, shared bodies and the deadline index."""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterator

from google.protobuf.message import DecodeError

from kvraft.machine.users.core import keys
from kvraft.machine.users.core.invariants import (
    COUNTER_LAW,
    DANGLING_REFERENCE,
    MISPLACED_INDEX,
    ORPHANED_BODY,
    REFERENCE_COUNT,
    UNREADABLE_ROW,
    Report,
    queue_subject,
    read_row,
)
from kvraft.machine.users.queues import (
    bodies,
    due_index,
    locators,
    message_leases,
    push_feed,
    queue_quotas,
    queues,
)
from kvraft.machine.users.queues.queue_rows import EntryRow, QueueRow
from kvraft.v1 import message_pb2

_U64 = struct.Struct(">Q")
_COUNTERS = (
    "live",
    "live_bytes",
    "scheduled",
    "scheduled_bytes",
    "dead_letters",
    "dead_bytes",
    "indexed",
    "jobs",
    "job_bytes",
)


class QueueCheck:
    """Receives the rows of one queue in key order."""

    def __init__(self, report: Report, user_id: str, device_id: str) -> None:
        self.device_id = device_id
        self._report = report
        self._subject = queue_subject(user_id, device_id)
        self._user_id = user_id
        self._key = keys.queue_key(user_id, device_id)
        self._queue = report.owner(self._key, QueueRow.decode, self._subject)
        self._counts = Counter[str]()
        self._usage = Counter[tuple[bytes, str]]()
        """By source: what the entries use, less what the source's row records."""
        self._first_seq = self._locator = 0
        self._due_ms: int | None = None
        """The earliest deadline seen."""

    def row(self, rest: bytes, row: bytes) -> None:
        """Checks a row whose key continues with `rest` after the prefix."""
        name = rest[1:]
        match rest[:1]:
            case b"":
                pass  # read by the constructor
            case b"e":
                self._entry(_U64.unpack(name)[0], EntryRow.decode(row))
            case message_leases.LEASES:
                self._lease(_U64.unpack(name)[0])
            case message_leases.INDEX:
                self._counts["indexed leases"] += 1
            case b"k":
                self._index_row("collapse key", _U64.unpack(row)[0])
            case b"l":
                self._dead_letter(EntryRow.decode(row))
            case locators.LATE | locators.SCHEDULED:
                self._counts["index rows"] += 1
                if self._report.state.get(locators.entry_key_of(self._key, self._key + rest)) is None:
                    self._misplaced(f"the index row {rest.hex()} refers to a missing message")
            case b"s":
                usage = queue_quotas.decode(row)
                self._usage.subtract({(name, "messages"): usage.messages, (name, "bytes"): usage.size_bytes})
            case b"t":
                self._index_row("expiry", _U64.unpack_from(name, _U64.size)[0])
            case b"v":
                entry = EntryRow.decode(row)
                self._counts["scheduled"] += 1
                self._counts["scheduled_bytes"] += entry.size_bytes
                if entry.locator:
                    self._counts["indexed"] += 1
                    self._located(locators.scheduled_key(self._key, entry, rest))
                self._due(_U64.unpack_from(name)[0])
                self._count_usage(entry)
                self._body(entry)
            case _:
                self._report.found(UNREADABLE_ROW, self._subject, f"row {rest.hex()} has an unknown kind")

    def finish(self) -> None:
        """Compares the queue's counters with the rows seen."""
        row = self._queue
        if row is None:
            return
        for what in _COUNTERS:
            self._report.compare(self._subject, what, getattr(row, what), self._counts[what])
        self._report.compare(self._subject, "index rows", self._counts["index rows"], self._counts["located"])
        self._report.compare(self._subject, "leases", self._counts["indexed leases"], self._counts["leases"])
        for (source, what), difference in self._usage.items():
            if difference:
                self._counter(f"the share of source {source.hex()} is off by {difference} {what}")
        total = row.live + row.acked + row.expired + row.collapsed + row.dead + row.purged + row.skipped
        if row.next_seq - 1 != total:
            self._counter(f"{row.next_seq - 1} sequence numbers were assigned, but {total} are accounted for")
        floor = self._first_seq - 1 if self._first_seq else row.next_seq - 1
        if row.ack_floor != floor:
            self._counter(f"ack_floor is {row.ack_floor}, but all messages up to {floor} are removed")
        if (
            row.due_ms
            and self._report.state.get(keys.due_key(row.due_ms, self._user_id, self.device_id)) is None
        ):
            self._misplaced(f"the deadline {row.due_ms} is missing from the deadline index")
        if row.push and self._report.state.get(push_feed.token_key(self._user_id, self.device_id)) is None:
            self._misplaced("the queue records a push token, but the device has none")
        if self._due_ms is not None and not 0 < row.due_ms <= self._due_ms:
            self._misplaced(f"the next deadline is {self._due_ms}, but the queue records {row.due_ms}")

    def _entry(self, seq: int, entry: EntryRow) -> None:
        """Counts a queued message, and checks its index rows and the order of locators, on which searches
        rely."""
        self._counts["live"] += 1
        self._counts["live_bytes"] += entry.size_bytes
        self._first_seq = self._first_seq or seq
        if self._queue is not None and seq >= self._queue.next_seq:
            self._counter(f"message {seq} exists, but the next sequence number is {self._queue.next_seq}")
        self._due(entry.expire_ms)
        self._count_usage(entry)
        self._body(entry)
        state = self._report.state
        if entry.collapse_key and state.get(
            keys.collapse_row_key(self._key, entry.collapse_key)
        ) != _U64.pack(seq):
            self._misplaced(f"message {seq} is missing from the collapse key index")
        if entry.own_expiry and state.get(keys.expiry_key(self._key, entry.expire_ms, seq)) is None:
            self._misplaced(f"message {seq} is missing from the expiry index")
        if entry.locator < self._locator:
            self._misplaced(f"message {seq} has a lower locator than the one before it")
        self._locator = entry.locator
        if entry.locator and entry.locator != entry.revision:
            self._located(locators.late_key(self._key, entry.revision, seq))

    def _lease(self, seq: int) -> None:
        """Checks that a lease has its message, and that the next worker will find it when it ends."""
        self._counts["leases"] += 1
        self._index_row("lease", seq)
        state, queue = self._report.state, self._queue
        lease = message_leases.find(state, self._key, seq)
        if lease is None or state.get(message_leases.index_key(self._key, lease.until_ms, seq)) is None:
            self._misplaced(f"the lease of message {seq} is missing from the lease index")
        elif queue is not None and not (seq <= queue.leased_seq and 0 < queue.lease_due_ms <= lease.until_ms):
            self._misplaced(f"the queue does not record the lease of message {seq}")

    def _dead_letter(self, entry: EntryRow) -> None:
        self._counts["dead_letters"] += 1
        if self._queue is not None and self._queue.dead_bytes:
            self._counts["dead_bytes"] += entry.size_bytes
            self._count_usage(entry)
        self._body(entry)

    def _located(self, index_key: bytes) -> None:
        """Checks that an entry's row in `locators` exists."""
        self._counts["located"] += 1
        if self._report.state.get(index_key) is None:
            self._misplaced(f"the index row {index_key[len(self._key) :].hex()} is missing")

    def _count_usage(self, entry: EntryRow) -> None:
        if entry.sources.startswith(queue_quotas.JOBS):
            self._counts.update(jobs=1, job_bytes=entry.size_bytes)
        for source in queue_quotas.split(entry.sources.removeprefix(queue_quotas.JOBS)):
            self._usage.update({(source, "messages"): 1, (source, "bytes"): entry.size_bytes})

    def _body(self, entry: EntryRow) -> None:
        """Counts a reference to a shared body for `check_body`, or decodes an inline one."""
        if entry.body_id:
            self._report.references[keys.body_key(entry.body_owner, entry.body_id)] += 1
        else:
            queues.message_of(self._report.state, entry)  # raises if it is unreadable

    def _index_row(self, what: str, seq: int) -> None:
        if self._report.state.get(keys.entry_key(self._key, seq)) is None:
            self._misplaced(f"the {what} index refers to the missing message {seq}")

    def _due(self, due_ms: int) -> None:
        """Tracks the earliest deadline, which the queue's `due_ms` must not exceed."""
        self._due_ms = due_ms if self._due_ms is None else min(self._due_ms, due_ms)

    def _counter(self, detail: str) -> None:
        self._report.found(COUNTER_LAW, self._subject, detail)

    def _misplaced(self, detail: str) -> None:
        self._report.found(MISPLACED_INDEX, self._subject, detail)


def count_abandoned(report: Report, rest: bytes, row: bytes) -> None:
    """Counts the reference to a shared body in a row of an abandoned queue (`queue_removals`)."""
    if rest[:1] in (b"e", b"l", b"v") and (entry := EntryRow.decode(row)).body_id:
        report.references[keys.body_key(entry.body_owner, entry.body_id)] += 1


def check_body(report: Report, row_key: bytes, row: bytes) -> None:
    """Checks a body or its reference count, after all entries that can refer to it."""
    body_key, is_count = keys.body_of_row(row_key)
    subject = _body_subject(body_key)
    if not is_count:
        if report.state.get(keys.body_references_key(body_key)) is None:
            report.found(REFERENCE_COUNT, subject, "has no reference count")
        try:
            message_pb2.Message.FromString(row)
        except DecodeError as error:
            report.found(UNREADABLE_ROW, subject, str(error))
        return
    actual = report.references.pop(body_key, 0)
    stored = int.from_bytes(row[:4]) if len(row) in bodies.COUNT_SIZES else -1
    if not actual:
        report.found(ORPHANED_BODY, subject, f"no entry refers to it, but its reference count is {stored}")
    elif stored != actual:
        detail = f"{actual} entries refer to it, but its reference count is {stored}"
        report.found(REFERENCE_COUNT, subject, detail)


def check_shared_bodies(report: Report, unchecked: Iterator[tuple[bytes, bytes]]) -> Iterator[None]:
    """Checks the bodies that several users share and reports missing ones. Call it after all queues.

    `unchecked` are the rows of incomplete shards, which hold references too."""
    for row_key, row in unchecked:
        yield
        if entry := bodies.shared_entry(row_key, row):
            report.references[keys.body_key("", entry.body_id)] += 1
    for row_key, row in report.state.scan(*keys.SHARED_BODIES):
        yield
        check_body(report, row_key, row)
    for body_key, count in report.references.items():
        detail = f"is missing, but {count} entries refer to it"
        report.found(DANGLING_REFERENCE, _body_subject(body_key), detail)


def _body_subject(body_key: bytes) -> str:
    owner, body_id = keys.owner_and_id_of_body(body_key)
    return f"body {body_id} of {owner or 'several users'}"


def check_due_index(report: Report) -> Iterator[None]:
    """Checks the indexes of queues and of slots by deadline, pausing at each row."""
    slot = -1
    for row_key, _ in report.state.scan(*keys.DUE):
        yield
        due_ms, user_id, device_id = keys.queue_of_due_row(row_key)
        queue = read_row(QueueRow.decode, report.state.get(keys.queue_key(user_id, device_id)))
        if queue is None or row_key != keys.due_key(queue.due_ms, user_id, device_id):
            detail = "has a different time in the deadline index"
            report.found(MISPLACED_INDEX, queue_subject(user_id, device_id), detail)
        elif keys.slot_of_row(row_key) != slot:
            # Only a slot's earliest deadline must be in the index of slots.
            slot = keys.slot_of_row(row_key)
            if report.state.get(keys.due_slot_key(due_ms, slot)) is None:
                detail = f"its deadline {due_ms} is missing from the deadline index"
                report.found(MISPLACED_INDEX, f"slot {slot}", detail)
    for row_key, _ in report.state.scan(*keys.DUE_SLOTS):
        yield
        due_ms, slot = keys.slot_of_due_row(row_key)
        if not due_index.has_deadline(report.state, slot, due_ms):
            report.found(
                MISPLACED_INDEX, f"slot {slot}", f"is indexed at {due_ms}, which is not its deadline"
            )
