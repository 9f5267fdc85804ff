"""Deliveries, synchronization and the outbox."""

from __future__ import annotations

import uuid
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from google.protobuf.message import Message as Proto

from kvraft.v1 import history_pb2 as history
from kvraft.v1 import message_pb2 as messages
from kvraft.v1.device_pb2 import DeviceError
from kvraft.v1.history_pb2 import HistoryEntry
from kvraft.v1.message_pb2 import Delivery, Message

from .connection import CallError, Connection, P, Platform, Task
from .store import Key, Outgoing, Store

DEDUPLICATION_MS = 24 * 3600 * 1000


def key_of(change: history.ConversationChange) -> Key:
    return ("group_id", change.group_id) if change.group_id else ("peer_id", change.peer_id)


class Client(Connection):
    def __init__(self, platform: Platform, store: Store, user: str, device: str) -> None:
        super().__init__(platform, store, user, device)
        self.on_screen: list[Key] = []
        self.wants_page: set[Key] = set()
        self.wants_sync = False
        self.has_reason = False
        """Whether more than its timer calls for the next synchronization."""
        self.replay: list[Callable[[], object]] = []
        self.typing: dict[tuple[Key, str], int] = {}

    def on_ready(self) -> None:
        self.synchronize()

    def settle(self) -> None:
        """Ends each transaction: starts the work that the state calls for."""
        for key in dict.fromkeys(item.key for item in self.store.outbox if not item.failed):
            self.spawn(f"outbox {key}", self.drain(key))
        for key in list(self.store.unsent_markers):
            self.spawn(f"mark {key}", self.send_marker(key))
        for key in sorted(self.wants_page):
            self.spawn(f"page {key}", self.read_page(key))
        times = []
        for key, conversation in self.store.conversations.items():
            if conversation.stale_markers:
                self.spawn(f"markers {key}", self.read_markers(key))
            times += conversation.expire(self.now(), self.user)
        if times:
            self.after("disappear", min(times) - self.now(), self.settle)

    def about(self, key: Key) -> dict[str, Any]:
        return {"user_id": self.user, key[0]: key[1]}

    def ask(self, request: Proto, response: type[P]) -> Task[P]:
        return self.retry(lambda: self.call(request, response))

    # Deliveries

    def on_delivery(self, delivery: Delivery) -> None:
        message = delivery.message
        peer = message.user_id if message.sender_id == self.user else message.sender_id
        key = ("group_id", message.group_id) if message.group_id else ("peer_id", peer)
        if message.silent:
            if not message.HasField("event"):
                self.platform.emit("silent", message.message_id)
            return
        if message.content_type == messages.CONTENT_TYPE_RECEIPT:
            if message.sender_id != self.user:
                self.store.delivered.update(message.receipt.message_ids)
            return
        if message.content_type == messages.CONTENT_TYPE_EVENT:
            urgent = self.record(partial(self.apply_event, key, delivery))
        elif not delivery.seq:
            if message.payload == b"typing":
                self.typing[key, message.sender_id] = self.platform.now + 5000
            return
        else:
            self.record(partial(self.apply_message, key, delivery))
            self.typing.pop((key, message.sender_id), None)
            if message.sender_id != self.user:
                self.platform.emit("announce", message.message_id)
            urgent = not delivery.HasField("unread")
        if urgent or (message.group_id and self.store.conversation(key).group is None):
            self.synchronize()
        elif "periodic" not in self.platform.timers:
            self.after("periodic", 240_000, partial(self.synchronize, has_reason=False))

    def record(self, update: Callable[[], object]) -> object:
        """Applies an update now, and again after a response that may be older."""
        if "synchronize" in self.tasks:
            self.replay.append(update)
        return update()

    def apply_message(self, key: Key, delivery: Delivery) -> None:
        conversation, message = self.store.conversation(key), delivery.message
        for entry in conversation.timeline():
            same = (entry.message.sender_id, entry.message.message_id) == (
                message.sender_id,
                message.message_id,
            )
            if same and message.message_id and entry.revision < delivery.revision:
                del conversation.entries[entry.revision]
        new = HistoryEntry(revision=delivery.revision, message=message, accept_time=delivery.accept_time)
        conversation.insert(new, from_queue=True)
        self.confirm(key, [new])
        if delivery.HasField("unread"):
            conversation.set_unread(delivery.unread.count, delivery.unread.read_revision)

    def apply_event(self, key: Key, delivery: Delivery) -> bool:
        """Returns whether the event calls for a synchronization."""
        conversation, message = self.store.conversation(key), delivery.message
        event, mine = message.event, message.sender_id == self.user
        kind = event.WhichOneof("event")
        if kind == "membership":
            self.apply_message(key, delivery)
        elif kind == "edited" and (entry := conversation.entries.get(event.edited.revision)):
            entry.update(message, from_queue=True)
        elif kind == "deleted" and (entry := conversation.entries.get(event.deleted.revision)):
            entry.delete()
        elif kind == "read" and mine:
            conversation.read_revision = max(conversation.read_revision, event.read.through_revision)
            if not delivery.HasField("unread"):
                return True
        elif kind == "delivered":
            conversation.raise_delivered(event.delivered.through_revision)
        elif kind == "read":
            conversation.raise_marker(message.sender_id, event.read.through_revision)
        elif kind == "reacted":
            if not (entry := conversation.entries.get(event.reacted.revision)):
                return True
            entry.react(event.reacted.reactions, event.reacted.value if mine else None)
        elif kind == "cleared":
            conversation.remove_through(event.cleared.through_revision)
        if delivery.HasField("unread"):
            conversation.set_unread(delivery.unread.count, delivery.unread.read_revision)
        return kind not in (
            "edited",
            "deleted",
            "read",
            "delivered",
            "reacted",
            "cleared",
            "low_prekeys",
            "directory_changed",
        )

    # Synchronization

    def synchronize(self, has_reason: bool = True) -> None:
        self.wants_sync = True
        self.has_reason |= has_reason
        self.spawn("synchronize", self.synchronize_all())

    def synchronize_all(self) -> Task[None]:
        failures = 0
        while self.wants_sync:
            self.wants_sync, self.replay = False, []
            try:
                response = yield from self.synchronize_page()
                failed, delay = response.incomplete and not response.has_more, 0
                self.wants_sync |= response.has_more
            except CallError as failure:
                failed, delay = True, failure.error.retry_after_ms
            if failed:
                self.wants_sync = True
                yield max(self.backoff(failures), delay)
            self.has_reason |= self.wants_sync
            failures = failures + 1 if failed else 0

    def synchronize_page(self) -> Task[history.SynchronizeResponse]:
        request = history.SynchronizeRequest(
            user_id=self.user, cursor=self.store.cursor, page_size=200, snapshot=True, reactions=True
        )
        request.periodic, request.watching_device_id, self.has_reason = (
            not self.has_reason,
            self.device,
            False,
        )
        response = yield from self.call(request, history.SynchronizeResponse)
        if response.advanced:
            yield 0  # the frame's deliveries come first
            is_writing = any(name.startswith(("outbox", "mark ")) for name in self.tasks)
            if self.has_reason or is_writing:
                return response
        # All reads come first, so that the response is applied in one transaction.
        lost: list[Outgoing] = []
        if response.reload and self.store.cluster_id not in (0, response.header.cluster_id):
            lost = yield from self.find_lost()
        for change in response.changes:
            if change.HasField("unchanged_through_revision") and key_of(change) in self.on_screen:
                yield from self.fill_gap(change)
        if response.reload:
            self.store.conversations = {}
            self.store.outbox[:0] = lost
            for key in self.on_screen:
                self.open(key)
        for change in response.changes:
            self.apply_change(key_of(change), change)
        for update in self.replay:
            update()
        self.store.cursor, self.store.cluster_id = response.cursor, response.header.cluster_id
        return response

    def apply_change(self, key: Key, change: history.ConversationChange) -> None:
        conversation = self.store.conversation(key)
        if change.reset_timeline:
            conversation.reset()
            if key in self.on_screen:
                self.open(key)
        conversation.remove_through(change.removed_through_revision)
        conversation.extend(list(change.entries))
        for entry in change.updated_entries:
            conversation.insert(entry)
        self.confirm(key, [*change.entries, *change.updated_entries])
        conversation.unread, conversation.settings = change.conversation.unread_count, change.settings
        conversation.read_revision = max(conversation.read_revision, change.conversation.read_revision)
        conversation.raise_delivered(change.conversation.delivered_revision)
        conversation.dropped = list(change.conversation.dropped_messages)
        for marker in change.read_markers:
            conversation.raise_marker(marker.user_id, marker.read_revision)
        if change.HasField("group"):
            conversation.group = change.group
        elif change.group_id:
            title = change.conversation.last_entry.message.event.membership.title
            conversation.group = history.GroupSummary(
                title=title or (conversation.group.title if conversation.group else "")
            )
            for kept in conversation.entries.values():
                kept.drop_reactions()

    def list_history(self, request: history.ListHistoryRequest) -> Task[history.ListHistoryResponse]:
        page = yield from self.call(request, history.ListHistoryResponse)
        if page.incomplete:  # It may lack the user's messages.
            raise CallError(DeviceError(retry_after_ms=1))
        return page

    def read_history(self, key: Key, after: int) -> Task[list[HistoryEntry]]:
        request = history.ListHistoryRequest(
            **self.about(key), direction=history.HISTORY_DIRECTION_FORWARD, from_revision=after, page_size=70
        )
        entries: list[HistoryEntry] = []
        while True:
            page = yield from self.retry(partial(self.list_history, request))
            entries += page.entries
            if not page.next_page_token:
                return entries
            request.page_token = page.next_page_token

    def fill_gap(self, change: history.ConversationChange) -> Task[None]:
        gap = yield from self.read_history(key_of(change), change.unchanged_through_revision)
        change.entries.extend(entry for entry in gap if entry.revision < change.entries[0].revision)
        change.reset_timeline = False

    def find_lost(self) -> Task[list[Outgoing]]:
        lost = []
        for key, conversation in list(self.store.conversations.items()):
            sender = (self.user, self.device)
            sent = [
                e
                for e in conversation.timeline()
                if (e.message.sender_id, e.message.sender_device_id) == sender and not e.deleted
            ]
            if sent:
                found = yield from self.read_history(key, sent[0].revision - 1)
                kept = {entry.message.message_id for entry in found}
                lost += [
                    Outgoing(key, e.message, failed=True) for e in sent if e.message.message_id not in kept
                ]
        return lost

    # Reading

    def open(self, key: Key) -> None:
        if key not in self.on_screen:
            self.on_screen.append(key)
        self.store.conversation(key).stale_markers = True
        self.wants_page.add(key)

    def read_page(self, key: Key) -> Task[None]:
        start = self.store.conversation(key).start
        request = history.ListHistoryRequest(**self.about(key), from_revision=start, page_size=30)
        with suppress(CallError):
            page = yield from self.retry(partial(self.list_history, request))
            conversation = self.store.conversation(key)
            if conversation.start != start:
                return  # The page may leave a gap, so `settle` asks again.
            conversation.extend(list(page.entries))
            conversation.has_older = bool(page.next_page_token)
            self.confirm(key, list(page.entries))
        self.wants_page.discard(key)

    def read_markers(self, key: Key) -> Task[None]:
        with suppress(CallError):
            request = history.GetConversationRequest(**self.about(key))
            response = yield from self.ask(request, history.GetConversationResponse)
            for marker in response.read_markers:
                self.store.conversation(key).raise_marker(marker.user_id, marker.read_revision)
        self.store.conversation(key).stale_markers = False

    def mark_read(self, key: Key) -> None:
        if timeline := self.store.conversation(key).timeline():
            self.store.unsent_markers[key] = timeline[-1].revision

    def send_marker(self, key: Key) -> Task[None]:
        revision = self.store.unsent_markers[key]
        request = messages.MarkReadRequest(
            **self.about(key), through_revision=revision, device_id=self.device
        )
        with suppress(CallError):
            marked = yield from self.ask(request, messages.MarkReadResponse)
            self.record(
                lambda: self.store.conversation(key).set_unread(marked.unread_count, marked.read_revision)
            )
        if self.store.unsent_markers[key] == revision:
            del self.store.unsent_markers[key]

    # Outbox

    def compose(self, key: Key, text: str) -> Message:
        destination: dict[str, Any] = {"group_id" if key[0] == "group_id" else "user_id": key[1]}
        return Message(
            message_id=str(uuid.uuid4()),
            sender_id=self.user,
            sender_device_id=self.device,
            content_type=messages.CONTENT_TYPE_TEXT,
            payload=text.encode(),
            **destination,
        )

    def send_typing(self, key: Key) -> None:
        def task() -> Task[None]:
            yield messages.SendMessageRequest(message=self.compose(key, "typing"), ephemeral=True)

        self.spawn(f"typing {key}", task())

    def send_text(self, key: Key, text: str) -> None:
        self.store.outbox.append(Outgoing(key, self.compose(key, text)))

    def confirm(self, key: Key, entries: list[HistoryEntry]) -> None:
        ids = {entry.message.message_id for entry in entries if entry.message.sender_id == self.user}
        self.store.outbox = [o for o in self.store.outbox if o.key != key or o.message.message_id not in ids]

    def drain(self, key: Key) -> Task[None]:
        while item := next((o for o in self.store.outbox if o.key == key and not o.failed), None):
            try:
                yield from self.retry(partial(self.attempt, item))
            except CallError:
                item.failed = True

    def attempt(self, item: Outgoing) -> Task[None]:
        if item not in self.store.outbox:
            return
        if item.first_attempt_ms is None:
            item.first_attempt_ms = self.now()
        if self.now() - item.first_attempt_ms >= DEDUPLICATION_MS:
            found = yield from self.read_history(item.key, 0)
            own = (entry for entry in found if entry.message.sender_id == self.user)
            entry = next((e for e in own if e.message.message_id == item.message.message_id), None)
        else:
            request = messages.SendMessageRequest(
                message=item.message, keep_history=True, copy_to_sender=item.key[0] == "peer_id"
            )
            request.message.request_receipt = True
            sent = yield from self.call(request, messages.SendMessageResponse)
            entry = HistoryEntry(
                revision=sent.header.revision, message=item.message, accept_time=sent.accept_time
            )
        if entry is None:
            item.failed = True
        else:
            self.record(partial(self.apply_sent, item.key, entry))

    def apply_sent(self, key: Key, entry: HistoryEntry) -> None:
        conversation = self.store.conversation(key)
        lifetime = (conversation.group or conversation.settings).disappear_after.ToTimedelta()
        if lifetime and not entry.message.HasField("disappear_time"):
            entry.message.disappear_time.FromDatetime(entry.accept_time.ToDatetime() + lifetime)
        if entry.revision not in conversation.entries:
            conversation.insert(entry)
        conversation.unread = len(conversation.unread_entries(self.user))
        self.confirm(key, [entry])
