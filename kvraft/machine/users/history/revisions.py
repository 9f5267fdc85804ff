"""Edits and deletions of history entries."""

from __future__ import annotations

from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversations, history, history_rows
from kvraft.machine.users.history.history_rows import Place
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

_KEPT_WHEN_DELETED = ("message_id", "sender_id", "user_id", "group_id")


def target_of(event: message_pb2.Message) -> message_pb2.MessageEvent.Target:
    """Returns the message that an `edited` or `deleted` event names."""
    return event.event.edited if event.event.HasField("edited") else event.event.deleted


def sent_entry(
    state: StateReader, log: Place, revision: int, sender_id: str, message_id: str
) -> history_rows.Entry | None:
    """Returns the entry of a log at a revision, if it is this message."""
    entry = conversations.find_entry(state, log, revision)
    if entry is None or entry.kind == history_rows.EVENT:
        return None
    message = message_pb2.Message.FromString(entry.message)
    return entry if (message.sender_id, message.message_id) == (sender_id, message_id) else None


def change_entry(space: UserSpace, log: Place, event: message_pb2.Message) -> None:
    """Changes the message in a log, if it is there. A deleted one leaves a placeholder."""
    target = target_of(event)
    entry = sent_entry(space.state, log, target.revision, event.sender_id, target.message_id)
    if entry is None or entry.kind == history_rows.DELETED:
        return
    message, kind = message_pb2.Message.FromString(entry.message), entry.kind
    if event.event.HasField("edited"):
        message.payload = event.payload
        message.edit_time.CopyFrom(event.edit_time)
    else:
        kind = history_rows.DELETED
        history.note_deletion(space, log, entry)
        for field, _ in message.ListFields():
            if field.name not in _KEPT_WHEN_DELETED:
                message.ClearField(field.name)
        if entry.is_numbered:
            space.put(log.key(history_rows.SILENT, entry.number), keys.NO_ROW, None)
    row_key, encoded = (
        log.key(history_rows.ENTRY, entry.revision),
        message.SerializeToString(deterministic=True),
    )
    row = history_rows.encode_entry(entry.number, entry.accept_ms, kind, encoded, entry.is_numbered)
    space.put(row_key, row, space.get(row_key))
