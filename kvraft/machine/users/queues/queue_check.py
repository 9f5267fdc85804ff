"""Looks at every row of one queue for what breaks a law."""

from __future__ import annotations

import struct
from collections import Counter

from kvraft.machine.users.core import keys
from kvraft.machine.users.core.invariants import (
    COUNTER_LAW,
    MISPLACED_INDEX,
    UNREADABLE_ROW,
    Report,
    queue_subject,
)
from kvraft.machine.users.queues import push_feed, queues
from kvraft.machine.users.queues.queue_rows import EntryRow, QueueRow

_U64 = struct.Struct(">Q")


class QueueCheck:
    """The rows of one queue."""

    def __init__(self, check: Report, user_id: str, device_id: str) -> None:
        self.device_id = device_id
        self._check = check
        self._subject = queue_subject(user_id, device_id)
        self._user_id = user_id
        self._key = keys.queue_key(user_id, device_id)
        self._queue = check.owner(self._key, QueueRow.decode, self._subject)
        self._counts = Counter[str]()
        self._first_seq = 0
        self._due_ms: int | None = None
        """When the first of what is there is due."""

    def row(self, rest: bytes, row: bytes) -> None:
        """Checks a row, whose key goes on with `rest`."""
        name = rest[1:]
        match rest[:1]:
            case b"":
                pass  # read at the beginning
            case b"e":
                self._entry(_U64.unpack(name)[0], EntryRow.decode(row))
            case b"k":
                self._names_entry("collapse key", _U64.unpack(row)[0])
            case b"l":
                self._counts["dead_letters"] += 1
                self._body(EntryRow.decode(row))
            case b"t":
                self._names_entry("expiry", _U64.unpack_from(name, _U64.size)[0])
            case b"v":
                entry = EntryRow.decode(row)
                self._counts["scheduled"] += 1
                self._counts["scheduled_bytes"] += entry.size_bytes
                self._due(_U64.unpack_from(name)[0])
                self._body(entry)
            case _:
                self._check.found(UNREADABLE_ROW, self._subject, f"row {rest.hex()} has an unknown kind")

    def finish(self) -> None:
        """Compares what was counted: there are no more rows."""
        row = self._queue
        if row is None:
            return
        for what in ("live", "live_bytes", "scheduled", "scheduled_bytes", "dead_letters"):
            if getattr(row, what) != self._counts[what]:
                self._counter(f"{what} is {getattr(row, what)}, but the actual count is {self._counts[what]}")
        given = row.live + row.acked + row.expired + row.collapsed + row.dead + row.purged + row.skipped
        if row.next_seq - 1 != given:
            self._counter(f"{row.next_seq - 1} sequence numbers were assigned, but {given} are accounted for")
        floor = self._first_seq - 1 if self._first_seq else row.next_seq - 1
        if row.ack_floor != floor:
            self._counter(f"ack_floor is {row.ack_floor}, but all messages up to {floor} are removed")
        if (
            row.due_ms
            and self._check.state.get(keys.due_key(row.due_ms, self._user_id, self.device_id)) is None
        ):
            self._misplaced(f"the deadline {row.due_ms} is missing from the deadline index")
        if row.push and self._check.state.get(push_feed.token_key(self._user_id, self.device_id)) is None:
            self._misplaced("the queue records a push token, but the device has none")
        if self._due_ms is not None and not 0 < row.due_ms <= self._due_ms:
            self._misplaced(f"the next deadline is {self._due_ms}, but the queue records {row.due_ms}")

    def _entry(self, seq: int, entry: EntryRow) -> None:
        self._counts["live"] += 1
        self._counts["live_bytes"] += entry.size_bytes
        self._first_seq = self._first_seq or seq
        if self._queue is not None and seq >= self._queue.next_seq:
            self._counter(f"message {seq} exists, but the next sequence number is {self._queue.next_seq}")
        self._due(entry.expire_ms)
        self._body(entry)
        state = self._check.state
        if entry.collapse_key and state.get(
            keys.collapse_row_key(self._key, entry.collapse_key)
        ) != _U64.pack(seq):
            self._misplaced(f"message {seq} is missing from the collapse key index")
        if entry.own_expiry and state.get(keys.expiry_key(self._key, entry.expire_ms, seq)) is None:
            self._misplaced(f"message {seq} is missing from the expiry index")

    def _body(self, entry: EntryRow) -> None:
        if entry.body_id:
            self._check.refers_to(entry.body_owner, entry.body_id)
        else:
            queues.message_of(self._check.state, entry)  # raises if it is none

    def _names_entry(self, what: str, seq: int) -> None:
        if self._check.state.get(keys.entry_key(self._key, seq)) is None:
            self._misplaced(f"the {what} index refers to the missing message {seq}")

    def _due(self, due_ms: int) -> None:
        self._due_ms = due_ms if self._due_ms is None else min(self._due_ms, due_ms)

    def _counter(self, detail: str) -> None:
        self._check.found(COUNTER_LAW, self._subject, detail)

    def _misplaced(self, detail: str) -> None:
        self._check.found(MISPLACED_INDEX, self._subject, detail)
