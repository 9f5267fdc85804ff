"""The message that a leased entry announces."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from itertools import islice, takewhile

from kvraft.internal.v1 import row_pb2
from kvraft.machine import features, plain, work
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import keys, placement, policy
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversation_rows, conversations, entries, history_rows
from kvraft.machine.users.push import badges
from kvraft.machine.users.queues import missed, push_feed, queues
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2, push_pb2
from kvraft.v1.contact_pb2 import BLOCK_SCOPE_DIRECT_AND_GROUPS, BlockedUser
from kvraft.v1.message_pb2 import Message

Alert = push_pb2.PushEntry.Alert
SEARCH_MAX = 100
"""Entries at the end of a conversation's history, or below feature level 3 of a queue, that are searched."""
_SILENT = (message_pb2.CONTENT_TYPE_RECEIPT, message_pb2.CONTENT_TYPE_EVENT)


def fill(space: UserSpace, entry: push_pb2.PushEntry, row: row_pb2.PushRow) -> Iterator[int]:
    """Sets the alert of an entry that stands for all conversations, in steps."""
    if space.level < features.PUSH_OWNERSHIP:
        alert = _newest(space, entry, row)
    else:
        alert = yield from _newest_unread(space, entry, row)
    if alert is not None:
        entry.alert.CopyFrom(alert)


def _new_entries(space: UserSpace, entry: push_pb2.PushEntry, row: row_pb2.PushRow) -> Iterator[EntryRow]:
    """Yields the queue's entries since the last notification, newest first. It may pause between them."""
    start, end = keys.entry_range(keys.queue_key(entry.user_id, entry.device_id), row.notified_seq + 1)
    while batch := list(islice(space.state.scan(start, end, reverse=True), 8)):
        end = batch[-1][0]
        for _, encoded in batch:
            yield EntryRow.decode(encoded)


def _newest(space: UserSpace, entry: push_pb2.PushEntry, row: row_pb2.PushRow) -> Alert | None:
    """Below feature level 3: returns the alert for the newest message from another user, even if it is read
    or muted."""
    for queued in islice(_new_entries(space, entry, row), SEARCH_MAX):
        space.looked_at += 1
        message = queues.message_of(space.state, queued)
        if message.content_type not in _SILENT and message.sender_id != entry.user_id:
            return Alert(
                sender_id=message.sender_id, group_id=message.group_id, content_type=message.content_type
            )
    return None


def _newest_unread(
    space: UserSpace, entry: push_pb2.PushEntry, row: row_pb2.PushRow
) -> Generator[int, None, Alert | None]:
    """Returns the alert for the newest unannounced message that is unread and not muted, in steps. A
    `synchronize` event stands for messages that skipped the queue, so those are searched in history."""
    user_id = entry.user_id
    if revocations.suspension_end_ms(space.state, user_id, space.clock_ms):
        return None
    is_legacy = policy.is_legacy(space)
    muted: dict[missed.Conversation, bool] = {}

    def is_muted(conversation: missed.Conversation) -> bool:
        if conversation not in muted:
            muted[conversation] = _is_muted(space, user_id, conversation, is_legacy=is_legacy)
        return muted[conversation]

    for queued in _new_entries(space, entry, row):
        encoded = queues.encoded_message(space.state, queued)
        space.looked_at += 1 + work.of_row(encoded)
        if plain.is_read_event(encoded):  # most entries of an offline device
            yield 0
            continue
        message = Message.FromString(encoded)
        if message.event.HasField("synchronize"):
            for each in missed_conversations(space, user_id, message.event.synchronize, row):
                after = message.event.synchronize.after_revision
                if not is_muted(each) and (alert := _from_history(space, user_id, each, after, row)):
                    return alert
                yield 0
        elif queued.is_redundant and queued.collapse_key and message.event.HasField("deleted"):
            # For an absent device, the deleted message may have replaced one that was not announced.
            each = missed.conversation_of(message, user_id)
            if not is_muted(each) and (alert := _from_history(space, user_id, each, 0, row)):
                return alert
        elif queued.expire_ms > space.clock_ms and may_alert(space.state, space.clock_ms, user_id, message):
            conversation = missed.conversation_of(message, user_id)
            if not is_muted(conversation) and (
                is_legacy or not is_read(space, user_id, conversation, queued)
            ):
                return alert_of(message, queued.revision)
        yield 0
    return None


def _is_muted(space: UserSpace, user_id: str, conversation: missed.Conversation, *, is_legacy: bool) -> bool:
    if is_legacy:  # a contact's `mute_until` has no effect
        settings = conversation_rows.load(space.state, user_id, conversation_rows.name_of(*conversation))
        return conversation_rows.mutes(space.state, settings.settings, space.clock_ms)
    return conversation_rows.is_muted(space.state, user_id, *conversation, space.clock_ms)


def may_alert(state: StateReader, clock_ms: int, user_id: str, message: Message) -> bool:
    """Excludes events, receipts, silent and disappeared messages, the user's own, and those of blocked
    senders."""
    is_own = message.sender_id == user_id and not message.system
    if message.content_type in _SILENT or message.silent or is_own:
        return False
    if message.HasField("disappear_time") and 0 < message.disappear_time.ToMilliseconds() <= clock_ms:
        return False
    return not _is_blocked(state, user_id, message)


def _is_blocked(state: StateReader, user_id: str, message: Message) -> bool:
    """Like `blocks.rejects`, which is in a higher layer. The block may be newer than the queued message."""
    row = state.get(keys.blocked_key(user_id, message.sender_id))
    if row is None or message.system:
        return False
    return not message.group_id or BlockedUser.FromString(row).scope == BLOCK_SCOPE_DIRECT_AND_GROUPS


def alert_of(message: Message, revision: int) -> Alert:
    """Returns the alert for a message."""
    return Alert(
        sender_id=message.sender_id,
        group_id=message.group_id,
        content_type=message.content_type,
        message_id=message.message_id,
        revision=revision,
    )


def is_read(space: UserSpace, user_id: str, conversation: missed.Conversation, queued: EntryRow) -> bool:
    """Returns whether the user has marked as read, or replied to, this message or a later one."""
    if queued.was_scheduled:  # its revision precedes its delivery
        return False
    place = history_rows.view_of(user_id, *conversation)
    view = history_rows.decode_thread(space.get(place.thread()) or b"")
    if queued.revision > view.last_revision:
        return False
    if queued.revision <= view.read_revision or view.seen_number >= view.last_number:
        return True
    is_local = placement.serves(space, conversation[1] or user_id)
    logged = entries.find(space.state, place.log(), queued.revision) if is_local else None
    return logged is not None and logged.number <= view.seen_number


def missed_conversations(
    space: UserSpace, user_id: str, event: message_pb2.MessageEvent.Synchronize, row: row_pb2.PushRow
) -> list[missed.Conversation]:
    """Returns the conversation that a `synchronize` event names or, if it names none, those active since the
    last notification."""
    if event.WhichOneof("conversation"):
        return [(event.peer_id, event.group_id)]
    listed = islice(conversations.by_activity(space.state, user_id), badges.CONVERSATIONS_MAX)
    active = takewhile(lambda each: int.from_bytes(each[0][:8]) > row.notified_revision, listed)
    return [conversation_rows.ids_of(place.name) for _, place in active]


def _from_history(
    space: UserSpace, user_id: str, conversation: missed.Conversation, after: int, row: row_pb2.PushRow
) -> Alert | None:
    """Returns the alert for the newest unread message after a revision, unless it has been announced."""
    space.looked_at += badges.CONVERSATION_WORK
    place, group_id = history_rows.view_of(user_id, *conversation), conversation[1]
    view = history_rows.decode_thread(space.get(place.thread()) or b"")
    if view.listed_revision() <= row.notified_revision or view.seen_number >= view.last_number:
        return None
    # The log is in another cell, so this alert has no sender. `completed` fills it in.
    if not placement.serves(space, group_id or user_id):
        is_message = 0 < view.messages_from <= view.last_number and view.last_revision > after
        return Alert(group_id=group_id, revision=view.last_revision) if is_message else None
    if (found := conversations.find(space.state, place)) is None:
        return None
    newer = found.entries(max(after, row.notified_revision), reverse=True, level=space.level)
    for each in islice(newer, SEARCH_MAX):
        space.looked_at += work.of_row(each.message)
        if each.number <= view.seen_number:
            break
        message = Message.FromString(each.message)
        if each.kind == history_rows.MESSAGE and may_alert(space.state, space.clock_ms, user_id, message):
            return alert_of(message, each.revision)
    return None


def newest_in_history(
    state: StateReader,
    clock_ms: int,
    user_id: str,
    conversation: missed.Conversation,
    after: int,
    *,
    level: int = features.LATEST,
) -> tuple[Message, int] | None:
    """Returns the newest unread message after a revision that may cause an alert, and its revision."""
    if (found := conversations.find(state, history_rows.view_of(user_id, *conversation))) is None:
        return None
    newer = found.entries(after, reverse=True, level=level)
    for each in islice(newer, SEARCH_MAX):
        if each.number <= found.view.seen_number:
            break
        message = Message.FromString(each.message)
        if each.kind == history_rows.MESSAGE and may_alert(state, clock_ms, user_id, message):
            return message, each.revision
    return None


def completed(
    state: StateReader, entry: push_pb2.PushEntry, request: push_pb2.LeasePushEntriesRequest
) -> push_pb2.PushEntry:
    """Returns an approximate entry as it is with the rows of all cells."""
    exact, row = push_pb2.PushEntry(), row_pb2.PushRow()
    exact.CopyFrom(entry)
    if request.per_conversation or request.badge_excludes_muted:
        row = push_feed.find(state, entry.user_id, entry.device_id) or row
    clock_ms = max(row.last_attempt_ms, entry.create_time.ToMilliseconds())
    for _ in badges.count(state, exact, lambda _: True, clock_ms if request.badge_excludes_muted else None):
        pass
    if not entry.alert.group_id or entry.alert.message_id:
        return exact
    exact.ClearField("alert")
    if request.per_conversation:
        group = "", entry.alert.group_id
        chats = (each for each in row.notifications.chats if each.name == conversation_rows.name_of(*group))
        after = next((each.announced_revision for each in chats), 0)
        if newest := newest_in_history(state, clock_ms, entry.user_id, group, after):
            exact.alert.CopyFrom(alert_of(*newest))
    else:
        log = history_rows.group_log(entry.alert.group_id)
        found = entries.find(state, log, entry.alert.revision)
        if found is not None and found.kind == history_rows.MESSAGE:
            message = Message.FromString(found.message)
            if not _is_blocked(state, entry.user_id, message):
                exact.alert.CopyFrom(alert_of(message, found.revision))
    return exact
