"""Edits and deletions of history entries."""

from __future__ import annotations

from kvraft.machine import features
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import (
    entries,
    eviction,
    history,
    history_rows,
    journal,
    reaction_writes,
    sizes,
    threads,
    unread,
    versions,
)
from kvraft.machine.users.history.history_rows import Place
from kvraft.machine.users.queues import queues
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

_IDENTITY = ("message_id", "sender_id", "user_id", "group_id", "system")
_KEPT_WHEN_DELETED = (*_IDENTITY, "original_time", "disappear_time")
"""The fields of a placeholder: no content, but what identifies it, when it was sent, and the time by which
its index row is found and it disappears."""


def sent_entry(
    state: StateReader, log: Place, revision: int, sender_id: str, message_id: str
) -> history_rows.Entry | None:
    """Returns the entry of a log at a revision, if it is this message. The revision may come from a client,
    so it alone does not prove who sent the entry."""
    entry = entries.find(state, log, revision)
    if entry is None or entry.kind == history_rows.EVENT:
        return None
    message = message_pb2.Message.FromString(entry.message)
    return entry if (message.sender_id, message.message_id) == (sender_id, message_id) else None


def change_entry(space: UserSpace, log: Place, event: message_pb2.Message) -> None:
    """Changes the message in a log, if it is there. A deleted one leaves a placeholder, which keeps the
    numbers of the entries dense."""
    target = queues.target_of(event)
    entry = sent_entry(space.state, log, target.revision, event.sender_id, target.message_id)
    if entry is None or entry.kind == history_rows.DELETED:
        return
    message, size_bytes = (
        message_pb2.Message.FromString(entry.message),
        sizes.of_entry(space.state, log, entry),
    )
    if event.event.HasField("edited"):
        # Members share a group's log, and one who misses the edit must still see the earlier version.
        if not log.name and space.level >= features.MESSAGE_LIFETIME:
            entry.has_versions = versions.keep(space, log, entry, message.sender_id)
        message.payload = event.payload
        message.edit_time.CopyFrom(event.edit_time)
    else:
        history.note_deletion(space, log, entry)
        versions.drop(space, log, entry)
        reaction_writes.drop(space, log, entry.revision)
        entry.kind, entry.has_versions = history_rows.DELETED, False
        for field, _ in message.ListFields():
            if field.name not in _KEPT_WHEN_DELETED:
                message.ClearField(field.name)
        # A deleted message must not count as unread.
        if entry.is_numbered:
            space.put(log.key(history_rows.SILENT, entry.number), keys.NO_ROW, None)
    entry.message = message.SerializeToString(deterministic=True)
    entries.replace(space, log, entry)
    if log.name:  # a group's log has no journal: each member's is written when the event reaches them
        journal.add_entry(space, log.owner, log.name, entry.revision)
    _resize(space, log, entry.revision, sizes.of_entry(space.state, log, entry) - size_bytes)


def replace_imported(space: UserSpace, log: Place, entry: history_rows.Entry, message: bytes) -> None:
    """Replaces the encoded message of an imported entry or its placeholder, as if it had been imported so.
    The caller notifies the readers. In a group, each call needs a revision of its own."""
    size_bytes = sizes.of_entry(space.state, log, entry)
    if not log.name:
        author_id = message_pb2.Message.FromString(message).sender_id
        entry.has_versions = versions.keep(space, log, entry, author_id)
    if entry.kind == history_rows.DELETED and entry.is_numbered:
        space.delete(log.key(history_rows.SILENT, entry.number), keys.NO_ROW)
        thread, previous = threads.load(space, log)
        if log.name and entry.number > thread.unread_after():
            unread.add(space, log, thread, 1)
            space.put(log.thread(), thread.encode(), previous)
    entry.kind, entry.message = history_rows.MESSAGE, message
    entries.replace(space, log, entry)
    _resize(space, log, entry.revision, sizes.of_entry(space.state, log, entry) - size_bytes)


def _resize(space: UserSpace, place: Place, revision: int, change: int) -> None:
    """Updates a log's size after an entry has changed, so that edits cannot bypass the quota and deletions
    free space."""
    log, previous = threads.load(space, place)
    # An entry that is not counted yet will be counted at its new size (`sizes.count_older`).
    if change and log.is_sized(revision):
        sizes.add(space, place, log, change)
        space.put(place.thread(), log.encode(), previous)
        # Only growth can exceed the quota. Eviction comes last, because it may change or delete the log.
        if change > 0:
            eviction.enforce(space, place, has_grown=True)
