"""The `synchronize` event, which tells a device that its queue did not deliver something.

A queue holds one such event per conversation, even when it is full, and the event does not expire. A later
one replaces it, because the device may have acted on it already.
"""

from __future__ import annotations

from typing import NamedTuple

from kvraft.api.limits import HISTORY_AGE_MS_MAX, SYNCHRONIZE_EVENTS_MAX
from kvraft.machine.plain import outgoing
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import collapse_keys, queue_quotas, queues
from kvraft.machine.users.queues.queue_rows import EntryRow, decode_entry
from kvraft.v1.message_pb2 import CONTENT_TYPE_EVENT, Message

Conversation = tuple[str, str]
"""Peer ID and group ID, of which one is empty."""
ANY: Conversation = ("", "")
_SOURCE = bytes(8)
"""Counts these events in a queue (`queue_quotas`)."""


class Gap(NamedTuple):
    """What a device has missed of one conversation, as in `MessageEvent.Synchronize`."""

    after_revision: int
    lost_messages: int

    def merged(self, other: Gap | None) -> Gap:
        """Returns a gap that covers both."""
        if other is None:
            return self
        return Gap(min(self.after_revision, other.after_revision), self.lost_messages + other.lost_messages)


def conversation_of(message: Message, user_id: str) -> Conversation:
    """Returns the conversation of a message that is queued for a user."""
    if message.group_id:
        return "", message.group_id
    return message.user_id if message.sender_id == user_id else message.sender_id, ""


def affected_conversation(message: Message, user_id: str) -> Conversation:
    """Returns the conversation to name when a message is lost. The user may block a scoped one's sender."""
    return ("", message.scope_group_id) if message.scope_group_id else conversation_of(message, user_id)


def unaffected_revision(message: Message, revision: int) -> int:
    """Returns the revision up to which history is unaffected by the message accepted at `revision`. An edit
    or deletion affects it from the message that it changes."""
    return (message.event.edited.revision or message.event.deleted.revision or revision) - 1


def read_event(event: Message) -> tuple[Conversation, Gap]:
    """Returns the content of a `synchronize` event."""
    body = event.event.synchronize
    return (body.peer_id, body.group_id), Gap(body.after_revision, body.lost_messages)


def is_request(entry: EntryRow) -> bool:
    """Returns whether a queued entry is a `synchronize` event."""
    return entry.sources == _SOURCE


def new_entry(
    space: UserSpace, queue_key: bytes, user_id: str, conversation: Conversation, gap: Gap
) -> EntryRow:
    """Returns the event to append. It covers the one that it will replace."""
    earlier = _find(space, queue_key, conversation)
    count = queue_quotas.decode(space.get(keys.source_usage_key(queue_key, _SOURCE))).messages
    if earlier is None and count >= SYNCHRONIZE_EVENTS_MAX:
        # These events bypass the quota, so beyond a limit one event stands for all further conversations.
        conversation, earlier = ANY, _find(space, queue_key, ANY)
    peer_id, group_id = conversation
    event = Message(message_id=f"event-{space.revision}", content_type=CONTENT_TYPE_EVENT)
    body = event.event.synchronize
    body.SetInParent()
    body.after_revision, body.lost_messages = gap.merged(earlier)
    if group_id:
        event.group_id = body.group_id = group_id
    else:
        event.sender_id, event.user_id = peer_id or user_id, user_id
        if peer_id:
            body.peer_id = peer_id
    message, expire_ms = outgoing(event), space.clock_ms + HISTORY_AGE_MS_MAX
    entry = EntryRow(queues.size_of(message), space.revision, space.clock_ms, expire_ms, False, True)
    entry.collapse_key, entry.message, entry.sources = _key(conversation), message.encoded, _SOURCE
    return entry


def _key(conversation: Conversation) -> str:
    """Returns the collapse key that keeps one `synchronize` event for each conversation."""
    return collapse_keys.internal("sync", *conversation)


def _find(space: UserSpace, queue_key: bytes, conversation: Conversation) -> Gap | None:
    """Returns the gap of the queued event for a conversation, if there is one."""
    found = collapse_keys.find(space, queue_key, _key(conversation))
    if found is None:
        return None
    return read_event(queues.message_of(space.state, decode_entry(found[1])))[1]
