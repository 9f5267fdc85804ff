"""The rows of conversation settings. A disk format: every node must write the same bytes.

    04 <S> 01 <user> 00 o               the number of the user's rows of each `Origin`
    04 <S> 01 <user> 00 o <name>        a `Row`; the name is u <peer> or g <group>

A row in which nothing is in effect is deleted, at once or by its timer.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import IntEnum

from kvraft.api import binary
from kvraft.machine.users.core import calendar_time, keys, timers
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import journal
from kvraft.machine.users.queues import push_feed
from kvraft.storage.interfaces import StateReader
from kvraft.v1.contact_pb2 import Contact
from kvraft.v1.message_pb2 import ConversationSettings

TAG = TIMER = b"o"
_DIRECT, _GROUP = b"u", b"g"
_HEADER = struct.Struct("<4QB")
_COUNTS = struct.Struct("<3I")


class Origin(IntEnum):
    """Who made the settings of a row. Each origin has its own limit. The values are stored."""

    OWN = 0
    """The user has set something."""
    CONTACT = 1
    """Only the peer has set something, and is a contact or has messages that the user has read."""
    STRANGER = 2
    NONE = 3
    """Nothing is set. The row briefly keeps its `version`."""


@dataclass
class Row:
    """One user's side of a conversation."""

    incoming_ms: int = 0
    """The lifetime of the peer's messages, which is the peer's own `disappear_after`; 0: unlimited. It
    differs from this user's only after one side has ignored a change, as from a blocked user."""
    version: int = 0
    """Orders the changes of `disappear_after` that the two users make."""
    keep_until_ms: int = 0
    """Until then, a concurrent change with a lower version may still arrive."""
    due_ms: int = 0
    """The deadline of its timer, or 0."""
    origin: Origin = Origin.NONE
    settings: ConversationSettings = field(default_factory=ConversationSettings)

    def encode(self) -> bytes:
        """Returns the row."""
        header = _HEADER.pack(self.incoming_ms, self.version, self.keep_until_ms, self.due_ms, self.origin)
        return header + self.settings.SerializeToString(deterministic=True)


def decode(row: bytes) -> Row:
    """Decodes a row. Raises struct.error, ValueError or DecodeError."""
    incoming_ms, version, keep_until_ms, due_ms, origin = _HEADER.unpack_from(row)
    settings = ConversationSettings.FromString(row[_HEADER.size :])
    return Row(incoming_ms, version, keep_until_ms, due_ms, Origin(origin), settings)


def name_of(peer_id: str, group_id: str) -> bytes:
    """Returns the name of a group or, if `group_id` is empty, of a direct conversation."""
    return _GROUP + group_id.encode() if group_id else _DIRECT + peer_id.encode()


def ids_of(name: bytes) -> tuple[str, str]:
    """Returns the peer ID and the group ID in a name. One of them is empty."""
    return ("", name[1:].decode()) if name.startswith(_GROUP) else (name[1:].decode(), "")


def key(user_id: str, name: bytes) -> bytes:
    """Returns the key of a row or, if `name` is empty, of the counts."""
    return keys.user_key(user_id) + TAG + name


def disappear_ms(state: StateReader, user_id: str, peer_id: str) -> int:
    """Returns the lifetime of a new direct message that `peer_id` sends to `user_id`; 0: unlimited. Every
    direct send calls it, so it reads `Row.incoming_ms` without decoding the row."""
    row = state.get(binary.named(keys.user_key(user_id), b"ou", peer_id))
    return 0 if row is None else int.from_bytes(row[:8], "little")


def find(state: StateReader, user_id: str, peer_id: str, group_id: str) -> ConversationSettings | None:
    """Returns a user's settings for a conversation, if there are any. They include `Contact.mute_until`."""
    row = state.get(key(user_id, name_of(peer_id, group_id)))
    contact = None if group_id else state.get(keys.contact_key(user_id, peer_id))
    if row is None and contact is None:
        return None
    settings = ConversationSettings() if row is None else decode(row).settings
    if contact is not None:
        mute_until = Contact.FromString(contact).mute_until
        if mute_until.ToNanoseconds() > settings.mute_until.ToNanoseconds():
            settings.mute_until.CopyFrom(mute_until)
    return settings if settings.ByteSize() else None


def is_muted(state: StateReader, user_id: str, peer_id: str, group_id: str, clock_ms: int) -> bool:
    """Returns whether a conversation is muted at a time."""
    settings = find(state, user_id, peer_id, group_id)
    return settings is not None and mutes(state, settings, clock_ms)


def mutes(state: StateReader, settings: ConversationSettings, clock_ms: int) -> bool:
    """Returns whether settings mute their conversation at a replicated time."""
    return settings.HasField("mute_until") and (
        settings.mute_until.ToMilliseconds() > calendar_time.at(state, clock_ms)
    )


def load(state: StateReader, user_id: str, name: bytes) -> Row:
    """Returns a row, or an empty one."""
    row = state.get(key(user_id, name))
    return Row() if row is None else decode(row)


def scan(state: StateReader, user_id: str, after: bytes = b"") -> Iterator[tuple[bytes, Row]]:
    """Yields a user's rows and their names in name order, starting after `after`."""
    start, end = keys.of_user_range(user_id, TAG)
    for row_key, row in state.scan(start + after + b"\0", end):
        yield row_key[len(start) :], decode(row)


def counts(state: StateReader, user_id: str) -> list[int]:
    """Returns the number of a user's rows by origin, except `Origin.NONE`. Raises struct.error."""
    return list(_COUNTS.unpack(state.get(key(user_id, b"")) or bytes(_COUNTS.size)))


def store(space: UserSpace, user_id: str, name: bytes, row: Row | None) -> None:
    """Writes a row or, if it is None, deletes it. Maintains its timer and the counts."""
    row_key = key(user_id, name)
    previous = space.get(row_key)
    before, after = Row() if previous is None else decode(previous), row or Row()
    if before.due_ms:
        timers.delete(space, before.due_ms, TIMER, row_key)
    if after.due_ms:
        timers.put(space, after.due_ms, TIMER, row_key)
    space.write(row_key, None if row is None else row.encode())
    if before.settings != after.settings:
        journal.add(space, keys.user_key(user_id), name, journal.SUMMARY)
    if before.settings.mute_until != after.settings.mute_until:
        push_feed.note_muting(space, user_id)
    if before.origin != after.origin:
        totals = [
            count + (origin == after.origin) - (origin == before.origin)
            for origin, count in enumerate(counts(space.state, user_id))
        ]
        space.write(key(user_id, b""), _COUNTS.pack(*totals) if any(totals) else None)
