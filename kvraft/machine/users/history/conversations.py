"""Reading history as one user sees it: entries, unread counts and the conversation list."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import islice

from kvraft.machine.users.core import keys
from kvraft.machine.users.history import history_rows
from kvraft.machine.users.history.history_rows import ENTRY, MARKER, SILENT, SPAN, Entry, Place, Span, Thread
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import history_pb2

SKIPPED_MAX = 1_000
"""Spans, and deleted messages or events, that an unread count examines. Older ones are not accounted for."""


@dataclass(frozen=True, slots=True)
class Conversation:
    """A view with at least one visible entry. Not to be used across a change of the state."""

    state: StateReader
    place: Place
    view: Thread
    log_place: Place
    log: Thread

    def entries(
        self, after: int = 0, through: int | None = None, *, reverse: bool = False
    ) -> Iterator[Entry]:
        """Yields the visible entries with `after` < revision <= `through`."""
        after = max(after, self.log.floor_revision())
        through = self.view.last_revision if through is None else min(through, self.view.last_revision)
        if after >= through:
            return
        for span in self._spans(after, through, reverse=reverse):
            first, last = max(after, span.after_revision), min(through, span.last_revision)
            for row in self.state.scan(*self.log_place.between(ENTRY, first, last), reverse=reverse):
                yield history_rows.decode_entry(*row)

    def _spans(self, after: int, through: int, *, reverse: bool) -> Iterator[Span]:
        """Yields the spans that may have entries in that range."""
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
        seen = max(self.view.seen_number, self.log.floor_number)
        count, skipped_left = 0, SKIPPED_MAX
        spans = self._spans(self.log.floor_revision(), self.view.last_revision, reverse=True)
        for span in islice(spans, SKIPPED_MAX):
            if span.last_number <= seen:
                break
            first = max(seen, span.after_number)
            rows = self.state.scan(*self.log_place.between(SILENT, first, span.last_number))
            skipped = sum(1 for _ in islice(rows, skipped_left))
            skipped_left -= skipped
            count += span.last_number - first - skipped
        return count

    def after_reading(self, through_revision: int) -> tuple[Thread, int]:
        """Returns the view and its unread count after the user has read through a revision."""
        view = self.view
        last = next(self.entries(view.read_revision, through_revision, reverse=True), None)
        if last is not None:
            view = replace(view, read_revision=last.revision, seen_number=max(view.seen_number, last.number))
        return view, replace(self, view=view).unread_count()

    def markers(self) -> Iterator[tuple[str, int]]:
        """Yields the user ID and revision of each read marker in the log."""
        start, end = self.log_place.all(MARKER)
        for row_key, row in self.state.scan(start, end):
            yield keys.last_part(row_key, start), int.from_bytes(row)

    def summary(self) -> history_pb2.Conversation:
        """Returns the conversation as it is listed."""
        last = find_entry(self.state, self.log_place, self.view.last_revision)
        summary = history_pb2.Conversation(
            last_entry=last and shown(last),
            unread_count=self.unread_count(),
            read_revision=self.view.read_revision,
        )
        name = self.place.name
        setattr(summary, "group_id" if name.startswith(history_rows.GROUP) else "peer_id", name[1:].decode())
        return summary


def find(state: StateReader, place: Place) -> Conversation | None:
    """Returns a user's conversation, unless none of its entries is visible."""
    view_row = state.get(place.thread())
    if view_row is None:
        return None
    log_place = place.log()
    log_row = state.get(log_place.thread())
    if log_row is None:
        return None
    view, log = history_rows.decode_thread(view_row), history_rows.decode_thread(log_row)
    if view.last_revision <= log.floor_revision():
        return None
    return Conversation(state, place, view, log_place, log)


def find_entry(state: StateReader, log: Place, revision: int) -> Entry | None:
    """Returns an entry of a log, whoever can see it."""
    row_key = log.key(ENTRY, revision)
    row = state.get(row_key)
    return None if row is None else history_rows.decode_entry(row_key, row)


def by_activity(state: StateReader, user_id: str, before: bytes = b"") -> Iterator[tuple[bytes, Place]]:
    """Yields a user's views and their positions, most recently active first, starting after `before`."""
    start, end = keys.of_user_range(user_id, history_rows.ACTIVITY)
    for row_key, _ in state.scan(start, start + before if before else end, reverse=True):
        position = row_key[len(start) :]
        yield position, Place(keys.user_key(user_id), position[8:])


def shown(entry: Entry) -> history_pb2.HistoryEntry:
    """Converts an entry for a response."""
    result = history_pb2.HistoryEntry(revision=entry.revision, deleted=entry.kind == history_rows.DELETED)
    result.message.ParseFromString(entry.message)
    result.accept_time.FromMilliseconds(entry.accept_ms)
    return result
