"""Turns stored entries into the events that workers receive. It only reads.

Erasures and the end of a message's lifetime apply here, even if they have not reached the entry yet.
"""

from __future__ import annotations

from kvraft.api.protowire import Reader, Writer
from kvraft.machine import fields
from kvraft.machine.users.changes import change_rows, contents
from kvraft.machine.users.changes.change_rows import (
    BLOCKED,
    CONTENT_REMOVED,
    HAS_CONTENT,
    HAS_HISTORY,
    REDACTED,
    Entry,
    Head,
)
from kvraft.machine.users.core import keys, pending_effects, placement
from kvraft.machine.users.history import entries, history_rows, reaction_rows
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import (
    CHANGE_KIND_ERASURE,
    CHANGE_KIND_GAP,
    CHANGE_KIND_REACTION,
    CHANGE_KIND_SEND,
    ChangeEvent,
    LeaseChangesResult,
)


def erased_users(state: StateReader, head_key: bytes) -> dict[bytes, int]:
    """Returns the last entry that each unfinished erasure of a partition covers, by the user's digest."""
    rows = state.scan(*change_rows.erasure_range(head_key))
    return {user: left.last for user, left in (change_rows.decode_erasure(*each) for each in rows)}


class Batches:
    """Builds the result of a lease. It writes the wire format, because every message passes through here."""

    __slots__ = ("_clock_ms", "_include_payloads", "_is_partial", "_state", "_writer")

    def __init__(self, state: StateReader, clock_ms: int, include_payloads: bool, is_partial: bool) -> None:
        """`is_partial`: `state` lacks the shards of other cells."""
        self._state, self._clock_ms = state, clock_ms
        self._include_payloads, self._is_partial = include_payloads, is_partial
        self._writer = Writer()

    def add(self, head_key: bytes, head: Head) -> None:
        """Adds the leased gap and entries of a partition."""
        writer = self._writer
        batch = writer.begin(fields.LeaseChangesResult_batches)
        writer.integer(fields.ChangeBatch_partition, change_rows.partition_of(head_key))
        writer.integer(fields.ChangeBatch_lease_revision, head.lease_revision)
        writer.integer(fields.ChangeBatch_attempt, head.attempts)
        if head.lost():
            self._add_event(change_rows.gap(head.gap_ms, head.lost()))
        erased = erased_users(self._state, head_key) if head.erasures else None
        for seq in range(head.first, head.leased_through + 1):
            entry = change_rows.decode_entry(self._state.get(change_rows.entry_key(head_key, seq)) or b"")
            self._add_event(contents.without_erased(entry, seq, erased) if erased else entry)
        writer.end(batch)

    def result(self) -> LeaseChangesResult:
        """Returns the batches that were added."""
        return LeaseChangesResult.FromString(self._writer.take())

    def event(self, entry: Entry) -> ChangeEvent:
        """Returns a single event, instead of batches. The caller applies erasures."""
        self._write_event(entry)
        return ChangeEvent.FromString(self._writer.take())

    def _add_event(self, entry: Entry) -> None:
        start = self._writer.begin(fields.ChangeBatch_events)
        self._write_event(entry)
        self._writer.end(start)

    def _write_event(self, entry: Entry) -> None:
        """Writes the fields of a `ChangeEvent`. Content is withheld here too, because the subscription may
        have changed or the message expired since the entry was stored."""
        if not self._include_payloads:
            entry = contents.without_payload(entry)
        if entry.flags & HAS_CONTENT and self._has_expired(entry):
            entry = contents.without_content(entry)
        writer, kind, flags = self._writer, entry.kind, entry.flags
        writer.integer(fields.ChangeEvent_kind, kind)
        writer.integer(fields.ChangeEvent_revision, entry.revision)
        writer.timestamp(fields.ChangeEvent_time, entry.time_ms)
        if kind == CHANGE_KIND_ERASURE:
            writer.data(fields.ChangeEvent_erased_user_id, entry.body)
        elif kind == CHANGE_KIND_GAP:  # 0 must be written too
            writer.fields(ChangeEvent(lost_events=int.from_bytes(entry.body)).SerializeToString())
        else:
            writer.data(fields.ChangeEvent_message, entry.body)
        if flags & HAS_HISTORY and kind == CHANGE_KIND_SEND:
            writer.integer(fields.ChangeEvent_has_history, 1)
        if flags & BLOCKED:
            writer.integer(fields.ChangeEvent_blocked, 1)
        if flags & CONTENT_REMOVED:
            writer.integer(fields.ChangeEvent_content_removed, 1)
        if flags & REDACTED:
            writer.integer(fields.ChangeEvent_redacted, 1)

    def _has_expired(self, entry: Entry) -> bool:
        """Returns whether a message's time has passed, or the history no longer has it."""
        if 0 < entry.expire_ms <= self._clock_ms:
            return True
        if not entry.flags & HAS_HISTORY:
            return False
        reader = Reader(entry.body)
        reader.data(fields.Message_message_id)
        sender_id = reader.text(fields.Message_sender_id)
        reader.data(fields.Message_sender_device_id)
        if user_id := reader.text(fields.Message_user_id):
            return self._has_left_both_sides(entry, sender_id, user_id)
        place = history_rows.group_log(reader.text(fields.Message_group_id))
        if entry.kind == CHANGE_KIND_REACTION and not reaction_rows.size_of_message(
            self._state, place, entry.message_revision
        ):
            return True
        log = self._state.get(place.thread())
        return log is None or entry.message_revision <= history_rows.decode_thread(log).floor_revision()

    def _has_left_both_sides(self, entry: Entry, sender_id: str, user_id: str) -> bool:
        """Returns whether neither history has a direct message any more. A side in another cell cannot be
        read, so the local one decides if it must have had the message."""
        state, local = self._state, []
        sides = [(user_id, sender_id), (sender_id, user_id)]
        if entry.flags & BLOCKED:
            del sides[0]
        for owner_id, peer_id in sides:
            if not self._is_partial or placement.is_served(state, owner_id):
                log = history_rows.direct(owner_id, peer_id)
                if (found := entries.find(state, log, entry.message_revision)) is not None:
                    return entry.kind == CHANGE_KIND_REACTION and found.kind == history_rows.DELETED
                local.append(owner_id)
        return len(local) == len(sides) or _any_is_current(state, local)


def _any_is_current(state: StateReader, user_ids: list[str]) -> bool:
    """Returns whether one of these users exists and has no change of history waiting."""
    return any(
        state.get(keys.user_key(each)) is not None and not pending_effects.of_user(state, each)
        for each in user_ids
    )
