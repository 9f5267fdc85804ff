"""Invariant checks of media rows, for `check`. The object store is not read."""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.internal.v1.media_row_pb2 import MediaRow, MediaShareRow, MediaStoreRow, MediaUsageRow
from kvraft.machine.users.core import erasing, keys, placement, row_kinds
from kvraft.machine.users.core.invariants import (
    COUNTER_LAW,
    DANGLING_REFERENCE,
    MISPLACED_INDEX,
    REFERENCE_COUNT,
    UNREADABLE,
    UNREADABLE_ROW,
    Report,
    read_row,
)
from kvraft.machine.users.media import media_rows

_SUBJECT = "media"


class MediaCheck:
    """Call `row` for each media row of a user and `finish_user` after them, and `shared_rows` at the end."""

    def __init__(self, report: Report) -> None:
        self._report = report
        self._user, self._total = MediaUsageRow(), MediaUsageRow()
        self._user_id = ""

    def row(self, user_id: str, rest: bytes, row: bytes) -> None:
        """Checks a row whose key continues with `rest` after the tag. Raises one of `UNREADABLE`."""
        self._user_id = user_id
        if rest in (media_rows.USAGE, media_rows.READER) or rest.startswith(media_rows.HOLD):
            return
        name, _, message = rest[1:].partition(b"\x00")
        subject, file = f"user {user_id}, file {name.decode()}", media_rows.file_key(user_id, name.decode())
        if rest[:1] != media_rows.FILE:
            self._report.found(
                UNREADABLE_ROW, f"user {user_id}", f"media row {rest.hex()} has an unknown kind"
            )
        elif message:
            MediaShareRow.FromString(row)
            owner = self._report.owner(file, MediaRow.FromString, subject)
            if owner is None or self._report.has_delays:
                return
            link = self._get(media_rows.link_key(message, owner.object_name))
            if link is None or media_rows.decode_link(link).file != file:
                self._report.found(MISPLACED_INDEX, subject, "a share is not indexed under its message")
        else:
            self._file(subject, file, MediaRow.FromString(row))

    def link(self, row_key: bytes, row: bytes) -> None:
        """Checks a link from a message to a file, or a sweep."""
        try:
            row_kinds.check(self._report, _SUBJECT, row_key, row)
        except UNREADABLE as error:
            self._report.found(UNREADABLE_ROW, _SUBJECT, f"row {row_key.hex()}: {error}")
            return
        if self._report.has_delays or media_rows.is_sweep(row_key):
            return
        link, message = media_rows.decode_link(row), media_rows.message_of_link(row_key)
        file = read_row(MediaRow.FromString, self._get(link.file) or b"") if link.is_withdrawn else None
        if self._get(link.file + message) is None and (file is None or message not in file.ended_forwards):
            self._report.found(MISPLACED_INDEX, _SUBJECT, f"link {row_key.hex()} has no share")

    def finish_user(self) -> None:
        """Compares the usage of the user whose rows have ended."""
        if self._user_id:
            self._compare(f"user {self._user_id}", media_rows.usage_key(self._user_id), self._user)
        self._user, self._user_id = MediaUsageRow(), ""

    def shared_rows(self) -> Iterator[None]:
        """Checks the rows that belong to no user, stopping at each."""
        state, found = self._report.state, self._report.found
        if placement.is_moving(state) or any(erasing.users(state)):
            return  # the totals include files that were not checked
        self._compare(_SUBJECT, media_rows.TOTAL, self._total)
        objects = 0
        for _ in media_rows.prefixed(state, media_rows.OBJECTS):
            yield
            objects += 1
        if objects != self._total.files:
            found(
                COUNTER_LAW,
                _SUBJECT,
                f"{objects} objects are in use, but there are {self._total.files} files",
            )
        for entry in media_rows.garbage(state):
            yield
            if self._get(media_rows.OBJECTS + entry[-media_rows.NAME_BYTES :]) is not None:
                found(DANGLING_REFERENCE, _SUBJECT, f"garbage entry {entry.hex()} names an object in use")
        if self._get(media_rows.STORE) is not None:
            self._report.owner(media_rows.STORE, MediaStoreRow.FromString, "media store")

    def _file(self, subject: str, file: bytes, row: MediaRow) -> None:
        """Counts a file, and checks its reference count. Without a reference it needs a timer, or it would
        never be deleted."""
        found = self._report.found
        for usage in (self._total,) if row.withdrawn_create_ms else (self._user, self._total):
            usage.files += 1
            usage.size_bytes += row.size_bytes
        grants = sum(1 for _ in self._report.state.scan(*media_rows.grants_range(file)))
        if grants != row.references:
            found(
                REFERENCE_COUNT, subject, f"has {grants} shares, but its reference count is {row.references}"
            )
        if not row.due_ms and not row.references:
            found(DANGLING_REFERENCE, subject, "no message references it, but it never expires")

    def _compare(self, subject: str, row_key: bytes, actual: MediaUsageRow) -> None:
        stored = read_row(MediaUsageRow.FromString, self._get(row_key) or keys.NO_ROW)
        if stored != actual:
            detail = f"the media usage is not the actual {actual.files} files with {actual.size_bytes} bytes"
            self._report.found(COUNTER_LAW, subject, detail)

    def _get(self, row_key: bytes) -> bytes | None:
        return self._report.state.get(row_key)
