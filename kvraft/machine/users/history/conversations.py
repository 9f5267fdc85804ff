"""Reading history as one user sees it: entries, unread counts and the conversation list."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from kvraft.api.protowire import Reader, Writer
from kvraft.machine import features, fields
from kvraft.machine.users.core import channel_rows, keys, placement
from kvraft.machine.users.history import (
    conversation_rows,
    entries,
    gaps,
    history_rows,
    reaction_reads,
    reaction_rows,
    unread,
    versions,
)
from kvraft.machine.users.history.history_rows import (
    DELIVERED,
    DROPPED,
    MARKER,
    SILENT,
    SPAN,
    Entry,
    Place,
    Span,
    Thread,
    decode_thread,
)
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import history_pb2

SKIPPED_MAX = 1_000
"""Spans, and deleted messages or events, that an unread count examines. Older ones are not accounted for."""
_DELIVERY_ROWS_MAX = 16
"""The same for a delivery, which has no count if that is not enough."""


@dataclass
class Conversation:
    """A view with at least one visible entry. Not to be used across a change of the state."""

    state: StateReader
    place: Place
    view: Thread
    log_place: Place
    log: Thread

    def entries(
        self,
        after: int = 0,
        through: int | None = None,
        *,
        reverse: bool = False,
        level: int = features.LATEST,
    ) -> Iterator[Entry]:
        """Yields the visible entries with `after` < revision <= `through`, each in the user's version. A
        command must give its `level` (`versions.as_seen`), or 0 if the version does not matter."""
        for entry in self._stored(
            after, self.view.last_revision if through is None else through, reverse=reverse
        ):
            if entry.has_versions:
                yield versions.as_seen(self.state, self.place, entry, level)
            else:
                yield entry

    def _as_seen(self, entry: Entry) -> Entry:
        """Returns the version of an edited entry that the user may see (`versions`)."""
        return versions.as_seen(self.state, self.place, entry) if entry.has_versions else entry

    def floor_revision(self) -> int:
        """Returns the revision up to which the user sees no entry."""
        return max(self.log.floor_revision(), self.view.cleared_revision)

    def _stored(self, after: int, through: int, *, reverse: bool) -> Iterator[Entry]:
        """Like `entries`, with each entry as it is stored. It skips those between the view's spans."""
        after, through = max(after, self.floor_revision()), min(through, self.view.last_revision)
        if after >= through:
            return
        for span in self._spans(after, through, reverse=reverse):
            first, last = max(after, span.after_revision), min(through, span.last_revision)
            yield from entries.scan(self.state, self.log_place, first, last, reverse=reverse)

    def last_entry(self, after: int, through: int) -> Entry | None:
        """Returns the last of `entries` as it is stored, which may be a version that the user must not see.
        It needs no scan if `through` names an entry in the current span."""
        view = self.view
        through = min(through, view.last_revision)
        if through <= max(after, self.floor_revision()):
            return None
        found = entries.find(self.state, self.log_place, through) if through > view.after_revision else None
        return next(self._stored(after, through, reverse=True), None) if found is None else found

    def _spans(self, after: int, through: int, *, reverse: bool) -> Iterator[Span]:
        """Yields the spans that may have entries in that range."""
        # Spans are keyed by their end, so the range scan misses the one that contains `through`.
        current = history_rows.current_span(self.view)
        if reverse:
            yield self._first_span(through - 1) or current
        if after < current.after_revision:
            bounds = self.place.between(SPAN, after, through - 1)
            for _, row in self.state.scan(*bounds, reverse=reverse):
                yield history_rows.decode_span(row)
        if not reverse:
            yield self._first_span(through - 1) or current

    def _first_span(self, after: int) -> Span | None:
        """Returns the first of the earlier spans that ends after a revision."""
        if after < self.view.after_revision:
            for _, row in self.state.scan(*self.place.between(SPAN, after, self.view.after_revision)):
                return history_rows.decode_span(row)
        return None

    def unread_count(self) -> int:
        """Returns the number of visible messages after the user's read marker and own last message."""
        return self._count_unread(SKIPPED_MAX)[0]

    def _count_unread(self, rows_max: int) -> tuple[int, bool]:
        """Examines up to `rows_max` spans, and as many entries that do not count. Also returns whether that
        was enough."""
        view, seen = self.view, max(self.view.seen_number, self.log.floor_number)
        if view.unread or view.last_number <= seen:
            return view.unread, True
        messages_from = self.log.messages_from
        # All unread entries are messages of the current span, so no row need be read.
        if seen >= view.after_number and 0 < messages_from <= seen + 1:
            return view.last_number - seen, True
        # Each span counts its numbers, less the deleted messages, events and gaps among them.
        count, spans_left, skipped_left = 0, rows_max, rows_max
        spans = self._spans(self.log.floor_revision(), view.last_revision, reverse=True)
        for span in islice(spans, rows_max):
            if span.last_number <= seen:
                break
            first, skipped = max(seen, span.after_number), 0
            if not 0 < messages_from <= first + 1:
                rows = self.state.scan(*self.log_place.between(SILENT, first, span.last_number))
                skipped = len(list(islice(rows, skipped_left)))
            if self.log.vanished:
                lengths = gaps.lengths(self.state, self.log_place, first, span.last_number)
                missing = list(islice(lengths, skipped_left - skipped))
                count, skipped_left = count - sum(missing), skipped_left - len(missing)
            spans_left, skipped_left = spans_left - 1, skipped_left - skipped
            count += span.last_number - first - skipped
        return count, spans_left > 0 and skipped_left > 0

    def read_through(self, revision: int) -> Entry | None:
        """Moves the marker of `view`, in memory, to the last entry up to a revision. Returns that entry, or
        None if the marker stays."""
        last = self.last_entry(self.view.read_revision, revision)
        if last is not None:
            self.mark(last.number, last.revision)
        return last

    def mark(self, number: int, revision: int) -> None:
        """Like `read_through`, for a known entry after the marker."""
        view = self.view
        view.unread -= unread.through(self.state, self.place, view, number)
        view.read_revision, view.seen_number = revision, max(view.seen_number, number)

    def markers(self, after_id: str = "") -> Iterator[tuple[str, int]]:
        """Yields the user ID and revision of each read marker in the log, in ID order after `after_id`."""
        start, end = self.log_place.all(MARKER)
        for row_key, row in self.state.scan(self.log_place.marker(after_id) + b"\0", end):
            yield keys.last_part(row_key, start), int.from_bytes(row)

    def summary(self) -> history_pb2.Conversation:
        """Returns the conversation as it is listed."""
        return history_pb2.Conversation.FromString(self.encoded_summary(False))

    def encoded_summary(self, is_unavailable: bool) -> bytes:
        """Like `summary`, without building a message."""
        state, place, writer = self.state, self.place, Writer()
        peer_id, group_id = conversation_rows.ids_of(place.name)
        writer.text(fields.Conversation_peer_id, peer_id)
        writer.text(fields.Conversation_group_id, group_id)
        self._write_last_entry(writer)
        writer.integer(fields.Conversation_unread_count, self.unread_count())
        writer.integer(fields.Conversation_read_revision, self.view.read_revision)
        writer.integer(fields.Conversation_unavailable, is_unavailable)
        settings = conversation_rows.find(state, keys.owner_of_row(place.owner), peer_id, group_id)
        if settings is not None:
            writer.data(fields.Conversation_settings, settings.SerializeToString())
        if delivered := state.get(place.prefix(DELIVERED)):
            writer.integer(fields.Conversation_delivered_revision, int.from_bytes(delivered))
        dropped = state.get(place.prefix(DROPPED))
        # In a channel it would name subscribers to a sender who may no longer be an admin.
        if dropped and not (group_id and channel_rows.is_channel(state, group_id)):
            writer.fields(dropped)
        return writer.take()

    def _write_last_entry(self, writer: Writer) -> None:
        has_reactions = self.state.get(reaction_rows.head_key(self.log_place)) is not None
        last = entries.find(self.state, self.log_place, self.view.last_revision)
        if last is None and self.log.vanished:
            last = self.last_entry(0, self.view.last_revision)
        if last is None:
            return
        if has_reactions:
            shown = reaction_reads.Viewer(self.state, self.place).add_to(to_proto(self._as_seen(last)))
            writer.data(fields.Conversation_last_entry, shown.SerializeToString())
        else:
            _write_entry(writer, fields.Conversation_last_entry, self._as_seen(last))


def find(state: StateReader, place: Place) -> Conversation | None:
    """Returns a user's conversation, unless none of its entries is visible."""
    view_row = state.get(place.thread())
    if view_row is None:
        return None
    log_place = place.log()
    view = log = decode_thread(view_row)
    if log_place is not place:
        log_row = state.get(log_place.thread())
        if log_row is None:
            return None
        log = decode_thread(log_row)
    conversation = Conversation(state, place, view, log_place, log)
    if view.last_revision <= conversation.floor_revision():
        return None
    # The entries above the floor may all have disappeared.
    return None if log.vanished and conversation.last_entry(0, view.last_revision) is None else conversation


def encoded_unread(state: StateReader, user_id: str, message: bytes) -> bytes:
    """Returns the encoded field `Delivery.unread` for an encoded message in a user's queue. It is empty if
    the conversation has no history, or cannot be counted from a few rows of this cell."""
    reader = Reader(message)
    reader.data(fields.Message_message_id)
    sender_id = reader.text(fields.Message_sender_id)
    reader.data(fields.Message_sender_device_id)
    recipient_id = reader.text(fields.Message_user_id)
    group_id = reader.text(fields.Message_group_id)
    place = history_rows.view_of(user_id, recipient_id if sender_id == user_id else sender_id, group_id)
    is_local = not group_id or placement.is_served(state, group_id)
    conversation = find(state, place) if is_local else _without_log(state, place, user_id, group_id)
    if conversation is None:
        return b""
    count, is_exact = conversation._count_unread(_DELIVERY_ROWS_MAX)
    if not is_exact:
        return b""
    writer = Writer()
    start = writer.begin(fields.Delivery_unread)
    writer.integer(fields.Unread_count, count)
    writer.integer(fields.Unread_read_revision, conversation.view.read_revision)
    writer.end(start)
    return writer.take()


def _without_log(state: StateReader, place: Place, user_id: str, group_id: str) -> Conversation | None:
    """Returns a group conversation, if its view is enough to count the unread messages.

    A view from an earlier membership may be stale, or belong to a deleted group with the same ID. It is
    current again only with the first entry of the new membership."""
    row, joined = state.get(place.thread()), state.get(keys.user_group_key(user_id, group_id))
    if row is None or joined is None:
        return None
    view, log = decode_thread(row), Thread()
    if view.last_revision < int.from_bytes(joined):
        return None
    log.messages_from = view.messages_from
    first_unread = view.seen_number + 1
    if view.last_number >= first_unread and not 0 < view.messages_from <= first_unread:
        return None
    conversation = Conversation(state, place, view, place.log(), log)
    if view.seen_number < view.after_number:
        # The marker's span stands in for the floor, because earlier ones may have a deleted log's numbers.
        for span in islice(conversation._spans(0, view.last_revision, reverse=True), _DELIVERY_ROWS_MAX):
            if span.after_number <= view.seen_number:
                log.trimmed_revision = span.after_revision
                break
    return conversation


def by_activity(state: StateReader, user_id: str, before: bytes = b"") -> Iterator[tuple[bytes, Place]]:
    """Yields a user's views and their positions, most recently active first, starting after `before`."""
    start, end = keys.of_user_range(user_id, history_rows.ACTIVITY)
    for row_key, _ in state.scan(start, start + before if before else end, reverse=True):
        position = row_key[len(start) :]
        yield position, Place(keys.user_key(user_id), position[8:])


def active_from(state: StateReader, user_id: str, first: int) -> Iterator[tuple[int, bytes]]:
    """Yields the revisions and names of a user's views from a position on, least recently active first."""
    start, end = keys.of_user_range(user_id, history_rows.ACTIVITY)
    for row_key, _ in state.scan(start + first.to_bytes(8), end):
        position = row_key[len(start) :]
        yield int.from_bytes(position[:8]), position[8:]


def without_stored_counts(
    state: StateReader, user_id: str, first: bytes, uncounted: bytes
) -> Iterator[tuple[Place, Thread]]:
    """Yields a user's views from the name `first` on that `unread.find` does not cover: groups, and then
    direct conversations from the name `uncounted` on."""
    start, end = keys.of_user_range(user_id, history_rows.THREAD)
    ranges = [(start + first, start + history_rows.DIRECT)]
    if uncounted:
        ranges.append((start + max(first, uncounted), end))
    for bounds in ranges:
        for row_key, row in state.scan(*bounds):
            yield history_rows.place_of(row_key), decode_thread(row)


def to_proto(entry: Entry) -> history_pb2.HistoryEntry:
    """Converts an entry for a response, without its reactions (`reaction_reads`)."""
    writer = Writer()
    _write_fields(writer, entry)
    return history_pb2.HistoryEntry.FromString(writer.take())


def encoded_page(page: list[Entry]) -> bytes:
    """Like `to_proto`, for the entries of a `ListHistoryResponse`."""
    writer = Writer()
    for entry in page:
        _write_entry(writer, fields.ListHistoryResponse_entries, entry)
    return writer.take()


def encoded_change(changed: list[Entry], appended: set[int]) -> bytes:
    """Like `to_proto`, for a `ConversationChange`. `appended` has the revisions of the new entries."""
    writer = Writer()
    for entry in changed:
        is_new = entry.revision in appended
        number = fields.ConversationChange_entries if is_new else fields.ConversationChange_updated_entries
        _write_entry(writer, number, entry)
    return writer.take()


def _write_entry(writer: Writer, number: int, entry: Entry) -> None:
    start = writer.begin(number)
    _write_fields(writer, entry)
    writer.end(start)


def _write_fields(writer: Writer, entry: Entry) -> None:
    writer.integer(fields.HistoryEntry_revision, entry.revision)
    writer.data(fields.HistoryEntry_message, entry.message)
    writer.timestamp(fields.HistoryEntry_accept_time, entry.accept_ms)
    writer.integer(fields.HistoryEntry_deleted, entry.kind == history_rows.DELETED)
