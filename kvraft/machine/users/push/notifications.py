"""Tracks the notifications on a device, and decides its next push.

A lease announces one conversation, so a failure repeats no other. The app refreshes all its notifications at
every push, so an update names no conversation, and an alert makes it unnecessary.

A push that is not acknowledged may still have arrived. A lease therefore records what the device may show,
and only the acknowledgement removes what is due.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Iterator
from itertools import islice

from kvraft.internal.v1 import row_pb2
from kvraft.machine import work
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import calendar_time, keys, placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversation_rows, conversations, history_rows
from kvraft.machine.users.history.conversation_rows import ids_of, name_of
from kvraft.machine.users.push import alerts, badges
from kvraft.machine.users.push.alerts import Alert
from kvraft.machine.users.queues import missed, queues
from kvraft.machine.users.queues.push_feed import OpenPush
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.v1.message_pb2 import CONTENT_TYPE_RECEIPT, Message
from kvraft.v1.push_pb2 import PushEntry

Chat = row_pb2.PushRow.Chat
UPDATE_INTERVAL_MS = 60_000
"""The least time between updates. One that retracts no text also waits this long for further changes."""
CHATS_MAX = 50
"""Conversations that a row tracks. Android shows no more notifications."""
_DISAPPEAR_TIMES_MAX = 8
_DISAPPEAR_MARGIN_MS = 1_000
"""Lets history remove a message before the device reads it again."""


class Notifications:
    """The notifications of a device whose row is open."""

    def __init__(self, space: UserSpace, push: OpenPush) -> None:
        self._space, self._row, self._user_id = space, push.row, push.user_id
        self._queue_key = keys.queue_key(push.user_id, push.device_id)
        self._device_id, self._tracked = push.device_id, push.row.notifications
        self._muted: dict[bytes, bool] = {}
        self._arrived = Counter[bytes]()

    def lease(self, entry: PushEntry, *, excludes_muted: bool) -> Generator[int, None, bool]:
        """Fills an entry whose badge count is set, in steps. Returns whether it is to be sent."""
        tracked, now_ms = self._tracked, self._space.clock_ms
        if not self._row.HasField("notifications"):
            self._start()
        tracked.wake_ms, tracked.leased_name, tracked.is_behind = 0, b"", False
        tracked.excludes_muted = excludes_muted
        yield from self._note_acknowledged()
        yield from self._scan()
        for chat in tracked.chats:
            self._review(chat)
            yield 0
        if tracked.HasField("badge") and tracked.badge != entry.unread_count:
            self._schedule_update()
        tracked.badge = entry.unread_count
        yield from self._announce(entry)
        entry.retracts = tracked.retracts
        tracked.is_leased = entry.HasField("alert") or 0 < tracked.update_ms <= now_ms
        if entry.HasField("alert"):
            self._schedule_update()  # in case it arrives unacknowledged
        self._drop_finished()
        return tracked.is_leased

    def acknowledge(self) -> None:
        """Records that the leased push was sent."""
        tracked = self._tracked
        if not tracked.leased_name:
            tracked.last_update_ms = self._space.clock_ms
        for chat in tracked.chats:
            if chat.name == tracked.leased_name:
                chat.announced_revision = chat.shown_revision
                _clear_due(chat)
            if chat.is_closing:
                chat.shown_revision, chat.is_closing = 0, False
        tracked.update_ms, tracked.leased_name = 0, b""
        tracked.is_leased = tracked.retracts = False
        self._drop_finished()

    def restart(self) -> None:
        """Follows a change of reachability. A reachable app maintains its own notifications and badge."""
        tracked = self._tracked
        tracked.update_ms = tracked.wake_ms = 0
        for chat in tracked.chats:
            _clear_due(chat)
            view = self._view(chat.name)  # only a lease may read a group's log
            chat.seen_number, is_unread = view.seen_number, view.seen_number < view.last_number
            chat.is_closing = chat.is_edited = False
            if self._is_muted(chat.name) or not is_unread:
                chat.shown_revision = 0
            if self._is_muted(chat.name):
                chat.is_due, chat.announced_revision = True, 0
                self._await_unmute(chat, is_unread=is_unread)
        tracked.ClearField("badge")
        self._start()
        tracked.is_leased, tracked.retracts, tracked.leased_name = False, False, b""
        self._drop_finished()

    def next_ms(self) -> int:
        """Returns when the device needs an entry even without a new message, or 0."""
        tracked = self._tracked
        disappear_times = (each for chat in tracked.chats for each in chat.disappear_ms)
        return min(filter(None, (tracked.wake_ms, tracked.update_ms, *disappear_times)), default=0)

    # --- new queue entries ------------------------------------------------------------------------

    def _start(self) -> None:
        self._tracked.scanned_seq = max(self._row.notified_seq, self._ack_floor())
        self._tracked.start_revision = self._space.revision

    def _note_acknowledged(self) -> Iterator[int]:
        """Finds the messages that left the queue before a lease. An app in the background acknowledges them
        during an outage."""
        tracked, floor = self._tracked, self._ack_floor()
        if floor <= tracked.scanned_seq:
            return
        tracked.scanned_seq = floor
        after = max(self._row.notified_revision, tracked.start_revision)
        active = conversations.active_from(self._space.state, self._user_id, after + 1)
        for _, name in list(islice(active, badges.CONVERSATIONS_MAX)):
            if self._unread(name):
                chat = self._make_due(name, floor)
                if not chat.was_muted:
                    chat.announced_revision = max(chat.announced_revision, tracked.start_revision)
            yield 0

    def _scan(self) -> Iterator[int]:
        """Reads the queue's new entries, until the row is full of conversations to announce."""
        tracked, reconfigured = self._tracked, []
        for seq, queued, message in self._entries(tracked.scanned_seq + 1, self._row.leased_seq):
            if not self._make_space():
                tracked.is_behind = True
                self._wake(self._space.clock_ms)
                break
            tracked.scanned_seq = seq
            name = name_of(*missed.conversation_of(message, self._user_id))
            if self._is_unread(queued, message):
                self._note_message(name, seq, message)
            elif message.event.HasField("synchronize"):
                yield from self._note_missed(message, seq)
            elif message.event.HasField("settings"):
                reconfigured.append(name)
            elif not message.silent:
                self._note_change(name, seq, queued, message)
                if self._hides_lower_badge(name, message) and not (
                    tracked.excludes_muted and self._is_muted(name)
                ):
                    self._schedule_update()
            yield 0
        # Without a count to compare, a mute matters if the conversation had unread messages before these.
        for name in reconfigured if tracked.excludes_muted and not tracked.HasField("badge") else ():
            if self._unread(name) > self._arrived[name]:
                self._schedule_update()
            yield 0

    def _note_message(self, name: bytes, seq: int, message: Message) -> None:
        self._arrived[name] += 1
        self._note_disappearance(self._make_due(name, seq), message)

    def _note_disappearance(self, chat: Chat, message: Message) -> None:
        if disappear_ms := message.disappear_time.ToMilliseconds():
            chat.disappear_ms.append(disappear_ms + _DISAPPEAR_MARGIN_MS)
            del chat.disappear_ms[:-_DISAPPEAR_TIMES_MAX]

    def _note_missed(self, message: Message, seq: int) -> Iterator[int]:
        """A `synchronize` event stands for any message, edit or deletion."""
        event = message.event.synchronize
        for each in alerts.missed_conversations(self._space, self._user_id, event, self._row):
            if self._unread(name := name_of(*each)):
                self._make_due(name, seq)
            if chat := self._find(name):
                chat.is_edited = True
            yield 0

    def _note_change(self, name: bytes, seq: int, queued: EntryRow, message: Message) -> None:
        """Handles an edit or a deletion, and ignores other entries."""
        event = message.event
        if message.sender_id == self._user_id and not message.system:
            return
        if (chat := self._find(name)) and (
            event.edited.revision or event.deleted.revision
        ) > chat.read_revision:
            chat.is_edited = True
        if event.HasField("deleted") and queued.is_redundant and queued.collapse_key:
            # For an absent device, the deleted message may have replaced one that was not announced.
            self._make_due(name, seq)

    def _hides_lower_badge(self, name: bytes, message: Message) -> bool:
        """Returns whether an entry may lower the badge, although a comparison of counts would not show it."""
        kind, is_known = message.event.WhichOneof("event"), self._tracked.HasField("badge")
        if kind == "deleted":
            is_unread = message.event.deleted.revision > self._view(name).read_revision
            return is_unread and not (is_known and self._is_local(name))
        is_own = message.sender_id == self._user_id and message.content_type != CONTENT_TYPE_RECEIPT
        return not is_known and is_own and kind in (None, "read", "cleared")

    # --- tracked conversations --------------------------------------------------------------------

    def _review(self, chat: Chat) -> None:
        """Schedules an update if a conversation's notification is outdated."""
        later = [each for each in chat.disappear_ms if each > self._space.clock_ms]
        is_text_stale = chat.is_edited or len(later) < len(chat.disappear_ms)
        chat.disappear_ms[:], chat.is_edited = later, False
        if not chat.shown_revision:
            return
        seen_number, is_muted = self._view(chat.name).seen_number, self._is_muted(chat.name)
        chat.is_closing = is_muted or not self._unread(chat.name)
        if is_text_stale or chat.is_closing or seen_number != chat.seen_number:
            self._schedule_update(retracts=is_text_stale)
        chat.seen_number = seen_number
        if is_muted:  # it is announced again when the mute ends
            chat.is_due, chat.announced_revision = True, 0

    def _announce(self, entry: PushEntry) -> Iterator[int]:
        """Sets the alert of the conversation that has waited longest."""
        space = self._space
        is_suspended = revocations.suspension_end_ms(space.state, self._user_id, space.clock_ms)
        for chat in self._tracked.chats:
            if not chat.is_due:
                continue
            if is_suspended or (chat.was_muted and self._has_left(chat.name)):  # leaving ends a mute
                _clear_due(chat)
            elif self._is_muted(chat.name):
                self._await_unmute(chat, is_unread=bool(self._unread(chat.name)))
            elif entry.HasField("alert"):
                self._wake(space.clock_ms)
            elif (alert := (yield from self._alert(chat))) is None:
                _clear_due(chat)
            else:
                entry.alert.CopyFrom(alert)
                self._tracked.leased_name = chat.name
                if not alert.unlisted:
                    view = self._view(chat.name)
                    chat.shown_revision, chat.is_closing = alert.revision, False
                    chat.seen_number, chat.read_revision = view.seen_number, view.read_revision
            yield 0

    def _await_unmute(self, chat: Chat, *, is_unread: bool) -> None:
        state, now_ms = self._space.state, self._space.clock_ms
        settings = conversation_rows.find(state, self._user_id, *ids_of(chat.name))
        if settings is not None and is_unread:
            chat.was_muted = True
            self._wake(now_ms + settings.mute_until.ToMilliseconds() - calendar_time.at(state, now_ms))
        else:
            _clear_due(chat)

    def _alert(self, chat: Chat) -> Generator[int, None, Alert | None]:
        """Finds a conversation's newest unannounced message: in the queue, or else in history."""
        space, conversation, view = self._space, ids_of(chat.name), self._view(chat.name)
        for _, queued, message in self._entries(chat.first_seq, chat.last_seq, reverse=True):
            is_same = missed.conversation_of(message, self._user_id) == conversation
            if is_same and self._is_unread(queued, message):
                alert = alerts.alert_of(message, queued.revision)
                alert.unlisted = queued.was_scheduled or queued.revision > view.last_revision
                return alert
            yield 0
        if view.last_revision <= chat.announced_revision or view.seen_number >= view.last_number:
            return None
        if not self._is_local(chat.name):  # `alerts.completed` finds the message
            return Alert(group_id=conversation[1], revision=view.last_revision)
        space.looked_at += alerts.SEARCH_MAX
        after = chat.announced_revision
        found = alerts.newest_in_history(
            space.state, space.clock_ms, self._user_id, conversation, after, level=space.level
        )
        if found is None:
            return None
        self._note_disappearance(chat, found[0])
        return alerts.alert_of(*found)

    def _schedule_update(self, *, retracts: bool = False) -> None:
        tracked = self._tracked
        if retracts or not self._row.token.alerts_only:
            due_ms = self._space.clock_ms + (0 if retracts else UPDATE_INTERVAL_MS)
            due_ms = max(due_ms, tracked.last_update_ms + UPDATE_INTERVAL_MS)
            tracked.update_ms = min(due_ms, tracked.update_ms or due_ms)
            tracked.retracts |= retracts

    def _wake(self, time_ms: int) -> None:
        self._tracked.wake_ms = min(time_ms, self._tracked.wake_ms or time_ms)

    def _find(self, name: bytes) -> Chat | None:
        return next((each for each in self._tracked.chats if each.name == name), None)

    def _make_due(self, name: bytes, seq: int) -> Chat:
        """A conversation that becomes due goes to the end, so that a lively one cannot starve the others."""
        chats = self._tracked.chats
        chat = self._find(name) or chats.add(name=name)
        if not chat.is_due:
            chats.sort(key=lambda each: each.name == name)
            chat = chats[-1]
        chat.is_due, chat.first_seq, chat.last_seq = True, chat.first_seq or seq, seq
        return chat

    def _make_space(self) -> bool:
        """Forgets the oldest conversations beyond the limit. Returns False if all await their alerts."""
        chats = self._tracked.chats
        while len(chats) > CHATS_MAX:
            idle = (at for at, each in enumerate(chats) if not each.is_due or self._is_muted(each.name))
            if (oldest := next(idle, None)) is None:
                return False
            del chats[oldest]
        return True

    def _drop_finished(self) -> None:
        chats = self._tracked.chats
        for at in reversed(range(len(chats))):
            if not chats[at].is_due and not chats[at].shown_revision:
                del chats[at]

    # --- reads ------------------------------------------------------------------------------------

    def _entries(
        self, first: int, last: int, *, reverse: bool = False
    ) -> Iterator[tuple[int, EntryRow, Message]]:
        """Yields a range of the queue. The caller may pause between entries."""
        space = self._space
        while first <= last:
            rows = space.state.scan(*keys.entry_range(self._queue_key, first, last + 1), reverse=reverse)
            if not (batch := list(islice(rows, 8))):
                return
            for row_key, row in batch:
                seq, queued = keys.seq_of_row(row_key), EntryRow.decode(row)
                first, last = (first, seq - 1) if reverse else (seq + 1, last)
                encoded = queues.encoded_message(space.state, queued)
                space.looked_at += 1 + work.of_row(encoded)
                yield seq, queued, Message.FromString(encoded)

    def _ack_floor(self) -> int:
        return queues.find(self._space.state, self._user_id, self._device_id).ack_floor

    def _is_unread(self, queued: EntryRow, message: Message) -> bool:
        space, user_id = self._space, self._user_id
        return (
            queued.expire_ms > space.clock_ms
            and alerts.may_alert(space.state, space.clock_ms, user_id, message)
            and not alerts.is_read(space, user_id, missed.conversation_of(message, user_id), queued)
        )

    def _is_muted(self, name: bytes) -> bool:
        if name not in self._muted:
            space = self._space
            self._muted[name] = conversation_rows.is_muted(
                space.state, self._user_id, *ids_of(name), space.clock_ms
            )
        return self._muted[name]

    def _is_local(self, name: bytes) -> bool:
        return placement.serves(self._space, ids_of(name)[1] or self._user_id)

    def _has_left(self, name: bytes) -> bool:
        group_id = ids_of(name)[1]
        return bool(group_id) and self._space.get(keys.user_group_key(self._user_id, group_id)) is None

    def _view(self, name: bytes) -> history_rows.Thread:
        place = history_rows.view_of(self._user_id, *ids_of(name))
        return history_rows.decode_thread(self._space.get(place.thread()) or b"")

    def _unread(self, name: bytes) -> int:
        space, place = self._space, history_rows.view_of(self._user_id, *ids_of(name))
        space.looked_at += badges.CONVERSATION_WORK
        return badges.unread_in(space.state, place, self._view(name), is_readable=self._is_local(name))


def _clear_due(chat: Chat) -> None:
    chat.is_due = chat.was_muted = False
    chat.first_seq = chat.last_seq = 0
