"""What a command reads from other owners than its own. Writes to them go through `letters`.

If an owner lay in another Raft group, these results would have to travel with the command.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import islice
from typing import NamedTuple

from kvraft.api.limits import READ_RECEIPT_MESSAGES_MAX
from kvraft.machine import work
from kvraft.machine.plain import Outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users import blocks, conversations, groups, history_rows
from kvraft.machine.users.conversations import Conversation
from kvraft.machine.users.history_rows import Place, Thread
from kvraft.machine.users.recipients import Recipient, recipients
from kvraft.machine.users.rows import find_user
from kvraft.machine.users.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import group_pb2, history_pb2, message_pb2

Device = tuple[str, str]
"""User ID and device ID."""


def devices_of(state: StateReader, user_id: str, except_device_id: str = "") -> list[Device]:
    """Returns the devices of a user, who need not exist."""
    found = find_user(state, user_id)
    devices = () if found is None else found[0].devices
    return [(user_id, each.device_id) for each in devices if each.device_id != except_device_id]


def participants(state: StateReader, message: Outgoing | message_pb2.Message) -> list[Recipient] | Failed:
    """Returns the recipient of a message or the members of its group, with their devices and blocks."""
    return recipients(state, message)


def group(state: StateReader, group_id: str) -> group_pb2.Group | None:
    """Returns a group, for a command of one of its members."""
    return groups.find(state, group_id)


def member_ids(state: StateReader, group_id: str) -> list[str]:
    """Returns the members of a group, for a command of one of them."""
    return groups.member_ids(state, group_id)


def sent_entry(
    state: StateReader, log: Place, revision: int, sender_id: str, message_id: str
) -> history_rows.Entry | None:
    """Returns the entry of a log at a revision, if it is this message."""
    entry = conversations.find_entry(state, log, revision)
    if entry is None or entry.kind == history_rows.EVENT:
        return None
    message = message_pb2.Message.FromString(entry.message)
    return entry if (message.sender_id, message.message_id) == (sender_id, message_id) else None


class Progress(NamedTuple):
    """The effect of a MarkRead."""

    view: Thread
    unread_count: int
    has_moved: bool = False
    is_public: bool = False
    """Whether other participants may learn of the marker."""
    sender_ids: tuple[str, ...] = ()
    """The users who receive a read receipt."""


def progress(space: UserSpace, place: Place, request: history_pb2.MarkReadRequest) -> Progress | None:
    """Resolves a MarkRead against the conversation's log. Returns None if there is no conversation."""
    conversation = conversations.find(space.state, place)
    if conversation is None:
        return None
    view = conversation.view
    last = next(conversation.entries(view.read_revision, request.through_revision, reverse=True), None)
    if last is None:
        return Progress(view, conversation.unread_count())
    view = replace(view, read_revision=last.revision, seen_number=max(view.seen_number, last.number))
    is_public = _is_public(space.state, request)
    sender_ids = _senders(space, conversation, request) if is_public else ()
    return Progress(view, replace(conversation, view=view).unread_count(), True, is_public, sender_ids)


def _is_public(state: StateReader, request: history_pb2.MarkReadRequest) -> bool:
    if request.suppress_receipt or request.peer_id == request.user_id:
        return False
    if request.group_id:
        return groups.member(state, request.group_id, request.user_id) is not None
    return not blocks.is_between(state, request.user_id, request.peer_id)


def _senders(
    space: UserSpace, conversation: Conversation, request: history_pb2.MarkReadRequest
) -> tuple[str, ...]:
    """Returns the senders of the newly read messages who are still participants."""
    senders: dict[str, None] = {}
    entries = conversation.entries(conversation.view.read_revision, request.through_revision, reverse=True)
    for entry in islice(entries, READ_RECEIPT_MESSAGES_MAX):
        space.looked_at += work.of_row(entry.message)
        sender_id = message_pb2.Message.FromString(entry.message).sender_id
        if entry.kind != history_rows.MESSAGE or sender_id == request.user_id:
            continue
        if not request.group_id:
            return (sender_id,)
        senders[sender_id] = None
    return tuple(
        sender_id
        for sender_id in senders
        if groups.member(space.state, request.group_id, sender_id) is not None
        and not blocks.is_between(space.state, request.user_id, sender_id)
    )
