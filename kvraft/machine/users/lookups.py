"""What a command reads from other owners than its own. Writes to them go through `letters`.

In a sharded cluster these rows travel with the command (`cells.foreign`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import islice

from kvraft.api.limits import READ_RECEIPT_MESSAGES_MAX
from kvraft.machine import work
from kvraft.machine.plain import Outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users import conversations, history_rows, keys
from kvraft.machine.users.conversations import Conversation
from kvraft.machine.users.history_rows import Place, Thread
from kvraft.machine.users.recipients import Recipient, recipients
from kvraft.machine.users.rows import find_user
from kvraft.machine.users.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

Device = tuple[str, str]
"""User ID and device ID."""


def devices_of(state: StateReader, user_id: str, except_device_id: str = "") -> list[Device]:
    """Returns the devices of a user, who need not exist."""
    found = find_user(state, user_id)
    devices = () if found is None else found[0].devices
    return [(user_id, each.device_id) for each in devices if each.device_id != except_device_id]


def devices_for(state: StateReader, message: message_pb2.Message, user_ids: Iterable[str]) -> list[Device]:
    """Returns the devices of these users, except the one that sent a message."""
    sending = message.sender_id, message.sender_device_id
    return [device for user_id in user_ids for device in devices_of(state, user_id) if device != sending]


def existing(state: StateReader, user_ids: Iterable[str]) -> list[str]:
    """Omits the members who were erased in another shard than their group's, which learns of it later."""
    return [user_id for user_id in user_ids if state.get(keys.user_key(user_id)) is not None]


def participants(
    state: StateReader, message: Outgoing | message_pb2.Message, member_ids: list[str] | None = None
) -> list[Recipient] | Failed:
    """Returns the recipient of a message or the members of its group, with their devices and blocks."""
    return recipients(state, message, member_ids)


def sent_entry(
    state: StateReader, log: Place, revision: int, sender_id: str, message_id: str
) -> history_rows.Entry | None:
    """Returns the entry of a log at a revision, if it is this message."""
    entry = conversations.find_entry(state, log, revision)
    if entry is None or entry.kind == history_rows.EVENT:
        return None
    message = message_pb2.Message.FromString(entry.message)
    return entry if (message.sender_id, message.message_id) == (sender_id, message_id) else None


def conversation(space: UserSpace, place: Place) -> Conversation | None:
    """Returns a user's conversation, whose log may be a group's."""
    return conversations.find(space.foreign, place)


def advance(found: Conversation, through_revision: int) -> tuple[Thread, int]:
    """Returns the view and its unread count after the user has read through a revision."""
    view = found.view
    last = next(found.entries(view.read_revision, through_revision, reverse=True), None)
    if last is not None:
        view = replace(view, read_revision=last.revision, seen_number=max(view.seen_number, last.number))
    return view, replace(found, view=view).unread_count()


def senders(space: UserSpace, entries: Iterable[history_rows.Entry], reader_id: str) -> Iterator[str]:
    """Yields each other user who sent one of the first entries, once."""
    seen = {reader_id}
    for entry in islice(entries, READ_RECEIPT_MESSAGES_MAX):
        space.looked_at += work.of_row(entry.message)
        sender_id = message_pb2.Message.FromString(entry.message).sender_id
        if entry.kind == history_rows.MESSAGE and sender_id not in seen:
            seen.add(sender_id)
            yield sender_id
