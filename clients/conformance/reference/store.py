"""The device's database. Every update is idempotent, because a message can arrive by several routes."""

from __future__ import annotations

from dataclasses import dataclass, field

from kvraft.v1.history_pb2 import DroppedMessages, GroupSummary, HistoryEntry
from kvraft.v1.message_pb2 import (
    MEMBERSHIP_CHANGE_LEFT,
    MEMBERSHIP_CHANGE_REMOVED,
    ConversationSettings,
    Message,
    Reactions,
)

Key = tuple[str, str]
"""A conversation: ("peer_id", ID) or ("group_id", ID)."""


@dataclass
class Entry:
    revision: int
    accept_ms: int
    message: Message
    deleted: bool = False
    from_queue: bool = False
    counts: dict[bytes, int] = field(default_factory=dict)
    counts_version: int = 0
    own: bytes = b""
    own_version: int = 0

    def update(self, message: Message, from_queue: bool) -> None:
        new, old = message.edit_time.ToNanoseconds(), self.message.edit_time.ToNanoseconds()
        if not self.deleted and (new, from_queue) >= (old, self.from_queue):
            self.message.payload, self.from_queue = message.payload, from_queue
            self.message.edit_time.CopyFrom(message.edit_time)
        if message.HasField("disappear_time"):
            self.message.disappear_time.CopyFrom(message.disappear_time)

    def delete(self) -> None:
        self.deleted, self.message.payload = True, b""
        self.drop_reactions()

    def react(self, reactions: Reactions, own: bytes | None) -> None:
        if self.deleted:
            return
        if reactions.version >= self.counts_version:
            self.counts = {count.value: count.count for count in reactions.counts}
            self.counts_version = reactions.version
        if own is not None and reactions.version >= self.own_version:
            self.own, self.own_version = own, reactions.version

    def drop_reactions(self) -> None:
        self.counts, self.counts_version, self.own, self.own_version = {}, 0, b"", 0


@dataclass
class Conversation:
    entries: dict[int, Entry] = field(default_factory=dict)
    start: int | None = None
    has_older: bool = True
    markers: dict[str, int] = field(default_factory=dict)
    stale_markers: bool = False
    read_revision: int = 0
    delivered_revision: int = 0
    dropped: list[DroppedMessages] = field(default_factory=list)
    unread: int = 0
    settings: ConversationSettings = field(default_factory=ConversationSettings)
    group: GroupSummary | None = None

    def timeline(self) -> list[Entry]:
        return [self.entries[at] for at in sorted(self.entries) if at >= (self.start or 0)]

    def insert(self, new: HistoryEntry, from_queue: bool = False) -> None:
        """Merges an entry, without moving the start back."""
        if self.start is None:
            self.start = new.revision
        if new.revision < self.start:
            return
        fresh = Entry(new.revision, new.accept_time.ToMilliseconds(), Message())
        fresh.message.CopyFrom(new.message)
        entry = self.entries.setdefault(new.revision, fresh)
        entry.update(new.message, from_queue)
        entry.react(new.reactions, new.reactions.own_value)
        if new.deleted:
            entry.delete()
        membership = new.message.event.membership
        if entry is fresh and membership.change in (MEMBERSHIP_CHANGE_LEFT, MEMBERSHIP_CHANGE_REMOVED):
            for user in membership.user_ids:
                if self.markers.get(user, new.revision) < new.revision:
                    del self.markers[user]
                    self.stale_markers = True

    def extend(self, page: list[HistoryEntry]) -> None:
        """Merges entries that have no gap to the timeline."""
        for entry in page:
            self.start = min(self.start or entry.revision, entry.revision)
            self.insert(entry)

    def remove_through(self, revision: int) -> None:
        self.entries = {at: entry for at, entry in self.entries.items() if at > revision}

    def reset(self) -> None:
        self.entries, self.start, self.has_older, self.markers = {}, None, True, {}

    def raise_marker(self, user: str, revision: int) -> None:
        self.markers[user] = max(self.markers.get(user, 0), revision)

    def raise_delivered(self, revision: int) -> None:
        self.delivered_revision = max(self.delivered_revision, revision)

    def set_unread(self, count: int, read_revision: int) -> None:
        if read_revision >= self.read_revision:
            self.unread, self.read_revision = count, read_revision

    def unread_entries(self, me: str) -> list[Entry]:
        messages = [entry for entry in self.timeline() if not entry.message.HasField("event")]
        after = max([self.read_revision, *(e.revision for e in messages if e.message.sender_id == me)])
        return [entry for entry in messages if entry.revision > after and not entry.deleted]

    def expire(self, now: int, me: str) -> list[int]:
        """Removes the messages that have disappeared, and returns the times at which others will."""
        times = {at: e.message.disappear_time.ToMilliseconds() for at, e in self.entries.items()}
        for at in [at for at, time in times.items() if 0 < time <= now]:
            if self.entries[at] in self.unread_entries(me):
                self.unread = max(0, self.unread - 1)
            del self.entries[at]
        return [time for time in times.values() if time > now]


@dataclass
class Outgoing:
    key: Key
    message: Message
    failed: bool = False
    first_attempt_ms: int | None = None


@dataclass
class Store:
    epoch: int = 0
    device_revision: int = 0
    registration_id: int = 0
    processed_through_seq: int = 0
    earlier_seqs: list[int] = field(default_factory=list)
    clock_offset_ms: int = 0
    cursor: str = ""
    cluster_id: int = 0
    conversations: dict[Key, Conversation] = field(default_factory=dict)
    outbox: list[Outgoing] = field(default_factory=list)
    unsent_markers: dict[Key, int] = field(default_factory=dict)
    delivered: set[str] = field(default_factory=set)

    def move_queue_cursor(self, seq: int) -> None:
        """Records where a jump began, because a later restore may bring back the messages in between."""
        if abs(seq - self.processed_through_seq) > 1_000_000:
            self.earlier_seqs = [*self.earlier_seqs, self.processed_through_seq][-16:]
        self.processed_through_seq = seq

    def conversation(self, key: Key) -> Conversation:
        return self.conversations.setdefault(key, Conversation())
