"""Which queued messages a message with a collapse key replaces.

A key is stored in a form private to its sender, so that nobody can delete another's messages. Below feature
level 9, a service's key is stored as given, and is shared by all senders. A sender's own message is replaced
in either form.
"""

from __future__ import annotations

from hashlib import blake2b

from kvraft.api import binary
from kvraft.machine import features, plain
from kvraft.machine.caller import END_USER
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import queues
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.v1 import message_pb2

_SUFFIX_BYTES = 64
"""The length of the sender's digest in a private key, which makes it longer than any key that a caller may
give."""
_DIGESTS: dict[tuple[str, ...], str] = {}
_SUFFIXES: dict[str, str] = {}
"""Caches. Every read receipt needs both values."""


def stored(space: UserSpace, request: message_pb2.SendMessageRequest) -> str:
    """Returns the request's collapse key, in the private form if the caller is an end user."""
    key = request.collapse_key
    if key and space.level >= features.SENDER_COLLAPSE_KEYS and space.space.caller.name.startswith(END_USER):
        return key + _suffix(request.message.sender_id)
    return key


def of_sender(space: UserSpace, key: str, sender_id: str) -> str:
    """Returns the key with which a message enters a queue. It may have been accepted at an earlier level."""
    is_shared = len(key) <= _SUFFIX_BYTES
    return key + _suffix(sender_id) if is_shared and space.level >= features.PRIVATE_COLLAPSE_KEYS else key


def internal(purpose: str, *ids: str) -> str:
    """Returns a key for messages that the state machine generates. A private key cannot match it."""
    digest = _DIGESTS.get(ids) or binary.cached(_DIGESTS, ids, _hex_digest("\0".join(ids), 16))
    return f"{purpose}:{digest}"


def of_edits(event: message_pb2.Message) -> str:
    """Returns the key of the `edited` events of the message that an event edits or deletes."""
    target = queues.target_of(event)
    return internal(
        "edit", event.sender_id, event.user_id, event.group_id, target.message_id, str(target.revision)
    )


def replaced(space: UserSpace, queue_key: bytes, entry: EntryRow) -> list[tuple[int, bytes]]:
    """Returns the sequence number and row of each message in the queue that `entry` replaces."""
    key = entry.collapse_key
    found = find(space, queue_key, key)
    older = [found] if found else []
    if space.level < features.SENDER_COLLAPSE_KEYS:
        return older
    # The sender's earlier message may have the other form of the key: shared for a private one, and the
    # reverse.
    if len(key) > _SUFFIX_BYTES:
        found = find(space, queue_key, key[:-_SUFFIX_BYTES])
        if found and _is_senders(space, key, EntryRow.decode(found[1])):
            older.append(found)
    elif found := find(space, queue_key, key + _sender_suffix(space, entry)):
        older.append(found)
    return older


def find(space: UserSpace, queue_key: bytes, key: str) -> tuple[int, bytes] | None:
    """Returns the sequence number and row of the message with a stored key."""
    row = space.get(keys.collapse_row_key(queue_key, key))
    if row is None:
        return None
    seq = binary.number_at(row, 0)
    encoded = space.get(keys.entry_key(queue_key, seq))
    assert encoded is not None, f"a collapse key names message {seq}, which is missing"
    return seq, encoded


def _is_senders(space: UserSpace, key: str, entry: EntryRow) -> bool:
    """Returns whether the owner of a private key sent an entry. An event only names them as its sender."""
    message = queues.shared_message(space, entry)
    is_event = message.HasField("event") and space.level >= features.QUOTAS
    return not is_event and key.endswith(_suffix(message.sender_id))


def _sender_suffix(space: UserSpace, entry: EntryRow) -> str:
    """Returns the suffix that makes a key private to the sender of an entry."""
    return _suffix(plain.sender_of(queues.encoded_message(space.state, entry)))


def _suffix(sender_id: str) -> str:
    """Returns the digest that makes a key private to a sender."""
    known = _SUFFIXES.get(sender_id)
    return known or binary.cached(_SUFFIXES, sender_id, _hex_digest(sender_id, _SUFFIX_BYTES // 2))


def _hex_digest(text: str, size_bytes: int) -> str:
    return blake2b(text.encode(), digest_size=size_bytes).hexdigest()
