"""What one log has of the messages of an import: a group's log, or one side of a direct conversation."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import Enum, auto
from itertools import islice
from typing import NamedTuple

from kvraft.api import media_uris
from kvraft.machine.users.core import keys, placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import entries, import_rows
from kvraft.machine.users.history.history_rows import DELETED, MESSAGE, Entry, Place, decode_thread
from kvraft.machine.users.history.import_rows import Mark
from kvraft.machine.users.messages import cleared_rows
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import Message

_SCANNED_MAX = 500
"""The entries that one request reads in sequence."""


class Status(Enum):
    """Why a log has an imported message, or does not."""

    UNKNOWN = auto()
    """No import has brought it to this log."""
    STORED = auto()
    DELETED_BY_IMPORT = auto()
    CHANGED_BY_USER = auto()
    """Edited, or deleted for everyone."""
    HIDDEN_BY_USER = auto()
    """Cleared, or kept out by a block. The other side is not affected."""
    EVICTED = auto()


class Copy(NamedTuple):
    """One message in one log."""

    status: Status
    mark: Mark = Mark(0)
    message: Message | None = None
    """As stored. From another cell, it has only its IDs and times (`entries.without_content`)."""
    number: int = 0
    """That of its entry."""
    is_frozen: bool = False
    """Whether it takes no edit, because the user of its log blocks the sender."""

    def is_changeable(self) -> bool:
        """Returns whether the entry exists, and only imports have written it."""
        return self.status in (Status.STORED, Status.DELETED_BY_IMPORT)


class Side:
    """Reads a log, which may be in another cell. It is valid until the log changes."""

    def __init__(self, state: StateReader, log: Place) -> None:
        self.state, self.log = state, log
        self.thread = decode_thread(state.get(log.thread()) or b"")
        self.record = import_rows.Record(state, log)
        self._peer_id, self._cleared_revision, self._blocks_peer = log.name[1:].decode(), 0, False
        if log.name:
            user_id = keys.owner_of_row(log.owner)
            self._cleared_revision = cleared_rows.find(state, user_id, self._peer_id, "").removed_revision
            self._blocks_peer = state.get(keys.blocked_key(user_id, self._peer_id)) is not None

    def is_in(self, space: UserSpace) -> bool:
        """Returns whether the log is in a command's cell, so that its contents and reactions can be read."""
        return placement.serves(space, keys.owner_of_row(self.log.owner))

    def copies(self, messages: Sequence[Message]) -> list[Copy]:
        """Returns the copy of each message."""
        marks = [self.record.mark_of(each.message_id) for each in messages]
        found = self._entries(each.revision for each in marks if each)
        return [
            self._copy(message, mark, found.get(mark.revision)) if mark else Copy(Status.UNKNOWN)
            for message, mark in zip(messages, marks, strict=True)
        ]

    def _entries(self, revisions: Iterable[int]) -> dict[int, Entry]:
        """Returns the visible entries at these revisions. They are usually consecutive, and one scan of
        another cell costs much less than a lookup for each."""
        wanted = sorted(each for each in revisions if each > self.thread.floor_revision())
        if not wanted:
            return {}
        scanned = list(islice(entries.scan(self.state, self.log, wanted[0] - 1, wanted[-1]), _SCANNED_MAX))
        if len(scanned) == _SCANNED_MAX:
            rest = [
                entries.find(self.state, self.log, each) for each in wanted if each > scanned[-1].revision
            ]
            scanned += filter(None, rest)
        return {each.revision: each for each in scanned}

    def _copy(self, message: Message, mark: Mark, entry: Entry | None) -> Copy:
        is_blocked = self._blocks_peer and message.sender_id == self._peer_id
        if entry is not None:
            stored = Message.FromString(entry.message)
            return Copy(status_of(entry, stored, mark), mark, stored, entry.number, is_blocked)
        if mark.is_blocked:
            return Copy(Status.HIDDEN_BY_USER, mark)
        if (status := self.status_if_added(mark.revision)) is not Status.STORED:
            return Copy(status, mark)
        # Below feature level 8, a block left no mark.
        was_kept_out = is_blocked and mark.revision <= self.record.unmarked_revision()
        return Copy(Status.HIDDEN_BY_USER if was_kept_out else Status.EVICTED, mark)

    def status_if_added(self, revision: int) -> Status:
        """Returns the status that a message of the other side would have here, at its revision there."""
        if revision <= self._cleared_revision:
            return Status.HIDDEN_BY_USER
        is_trimmed = self.thread.floor_number and revision <= self.thread.floor_revision()
        return Status.EVICTED if is_trimmed else Status.STORED

    def list_imported(self, after: int) -> tuple[list[str], int]:
        """Returns the IDs of the next messages that an import can delete, and where to continue, or 0."""
        after = max(after, self.thread.floor_revision())
        scanned = list(
            islice(entries.scan(self.state, self.log, after, self.record.last_revision), _SCANNED_MAX)
        )
        messages = (Message.FromString(each.message) for each in scanned if each.kind == MESSAGE)
        ids = [
            each.message_id
            for each in messages
            if each.HasField("original_time") and not each.HasField("edit_time")
        ]
        return ids, scanned[-1].revision if len(scanned) == _SCANNED_MAX else 0


def status_of(entry: Entry, stored: Message, mark: Mark) -> Status:
    """Returns the status of an entry with its decoded message. An import never sets `edit_time`."""
    if entry.kind == DELETED:
        return Status.DELETED_BY_IMPORT if mark.is_deleted else Status.CHANGED_BY_USER
    return Status.CHANGED_BY_USER if stored.HasField("edit_time") else Status.STORED


def is_same_message(stored: Message, given: Message) -> bool:
    """Returns whether two messages with the same ID can be versions of one."""
    return (stored.sender_id, stored.original_time) == (given.sender_id, given.original_time)


def has_stored_file(message: Message) -> bool:
    """Returns whether a message's file is in the media store."""
    return media_uris.is_ours(message.media.uri)


def updated(stored: Message, given: Message) -> Message | None:
    """Returns the message that replaces a stored one, or None if it has another stored file or kind. Access
    to a file is granted only at the revision of a new message."""
    if stored.system != given.system:
        return None
    if not (has_stored_file(stored) or has_stored_file(given)):
        return given
    result = Message()
    result.CopyFrom(given)
    file = media_uris.parse(given.media.uri)
    if file and file[0] != given.sender_id and has_stored_file(stored):  # a forward has its own URI
        result.media.uri = stored.media.uri
    old, new = stored.media, result.media
    if not (old.sha256 and new.sha256):  # it is optional, and kvctl 0.8.0 gave none
        new.sha256 = old.sha256
    return result if (old.uri, old.size_bytes, old.sha256) == (new.uri, new.size_bytes, new.sha256) else None
