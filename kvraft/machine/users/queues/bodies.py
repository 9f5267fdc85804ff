"""Message bodies that several queues share, so that a group message is stored once.

A body that the queues of one user share is stored with that user. One that several users share belongs to the
cell, and its owner is empty. A body never changes. Its reference count is a separate row, and both rows are
deleted with the last reference. For a message with `first_receipt_only`, the count is followed by its
revision, and by one more byte once its receipt is sent.

In a sharded cluster, the same message reaches a cell once for each shard, by a move or through the outbox.
The ID of a cell's body is therefore derived from its content, and a body that is already there is reused.
"""

from __future__ import annotations

from hashlib import sha256

from kvraft.api import binary
from kvraft.machine import features
from kvraft.machine.users.core import keys, placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

EVERY_RECEIPT, FIRST_RECEIPT, NO_RECEIPT = COUNT_SIZES = 4, 12, 13
"""The sizes of a reference count's row."""
_ID_MAX = (1 << 64) - 1
_ENTRY_TAGS = (b"e", b"l", b"v")


def add(space: UserSpace, owner: str, message: bytes, references: int) -> int:
    """Stores a body with this many references, or adds them to an equal body of the cell. Returns its ID."""
    if owner or not placement.is_sharded(space) or space.level < features.MOVED_BODIES:
        body_id = _next_id(space, owner)
    else:
        body_id, exists = _probe(space.state, digest(message))
        if exists:
            retain(space, body_id, references)
            return body_id
    body_key = keys.body_key(owner, body_id)
    space.put(body_key, message, None)
    space.put(keys.body_references_key(body_key), _count_row(references), None)
    return body_id


def _count_row(references: int) -> bytes:
    return binary.numbered(b"", b"", references, 4)


def _next_id(space: UserSpace, owner: str) -> int:
    """Returns an unused body ID that derives from the revision. It is never 0, which means an inline body."""
    body_id = space.new_body_id()
    if body_id > _ID_MAX:
        # The revisions of a restored cluster do not fit, and a truncated ID may be in use.
        body_id = body_id % _ID_MAX + 1
        while space.get(keys.body_references_key(keys.body_key(owner, body_id))) is not None:
            body_id = body_id % _ID_MAX + 1
    return body_id


def digest(message: bytes) -> bytes:
    """Returns what identifies a body in every cell. Users must not be able to craft collisions."""
    return sha256(message).digest()


def _first_id(wanted: bytes) -> int:
    """Returns the ID at which the search for a digest starts. It is never 0, which means an inline body."""
    return int.from_bytes(wanted[:8]) % _ID_MAX + 1


def _probe(state: StateReader, wanted: bytes) -> tuple[int, bool]:
    """Returns the ID for the cell's body with this digest, and whether the body exists. IDs are shorter than
    digests, so a collision continues with the next ID."""
    body_id = _first_id(wanted)
    while (stored := state.get(keys.body_key("", body_id))) is not None and digest(stored) != wanted:
        body_id = body_id % _ID_MAX + 1
    return body_id, stored is not None


def find(state: StateReader, wanted: bytes, revision: int) -> int:
    """Returns the ID of the cell's body with this digest, or 0. `revision` accepted the message."""
    # If this cell accepted it before sharding or below feature level 3, the ID is `UserSpace.new_body_id`.
    body_id = revision << 16 | 1
    if body_id > _ID_MAX:
        body_id = body_id % _ID_MAX + 1
    if (stored := state.get(keys.body_key("", body_id))) is not None and digest(stored) == wanted:
        return body_id
    body_id, exists = _probe(state, wanted)
    return body_id if exists else 0


def read(state: StateReader, owner: str, body_id: int) -> message_pb2.Message:
    """Returns a body that has references."""
    return message_pb2.Message.FromString(read_encoded(state, owner, body_id))


def read_encoded(state: StateReader, owner: str, body_id: int) -> bytes:
    """Returns the body as an encoded `Message`."""
    row = state.get(keys.body_key(owner, body_id))
    assert row is not None, f"an entry refers to the missing body {body_id}"
    return row


def retain(space: UserSpace, body_id: int, references: int) -> None:
    """Adds references to a body of the cell."""
    references_key = keys.body_references_key(keys.body_key("", body_id))
    row = space.get(references_key)
    assert row is not None, f"body {body_id} has no reference count"
    space.put(references_key, _count_row(binary.number_at(row, 0, 4) + references) + row[4:], row)


def await_receipt(space: UserSpace, entry: EntryRow) -> None:
    """Records that one receipt is enough for the group message of an entry."""
    references_key = keys.body_references_key(keys.body_key("", entry.body_id))
    row = space.get(references_key) or b""
    if len(row) == 4:
        space.put(references_key, binary.numbered(row, b"", entry.revision), row)


def receipt_state(space: UserSpace, entry: EntryRow) -> int:
    """Returns whether the message of an entry needs `EVERY_RECEIPT`, the `FIRST_RECEIPT` or `NO_RECEIPT`. A
    later send with the same content shares the body, but not its receipt."""
    if not entry.body_id or entry.body_owner:
        return EVERY_RECEIPT
    row = space.get(keys.body_references_key(keys.body_key("", entry.body_id))) or b""
    return len(row) if len(row) > 4 and binary.number_at(row, 4) == entry.revision else EVERY_RECEIPT


def note_receipt(space: UserSpace, entry: EntryRow) -> None:
    """Records that the `FIRST_RECEIPT` is sent."""
    references_key = keys.body_references_key(keys.body_key("", entry.body_id))
    row = space.get(references_key) or b""
    space.put(references_key, row + b"\1", row)


def release(space: UserSpace, owner: str, body_id: int) -> None:
    """Takes one reference from a body, and deletes it with the last one."""
    body_key = keys.body_key(owner, body_id)
    references_key = keys.body_references_key(body_key)
    row = space.get(references_key)
    assert row is not None, f"an entry refers to body {body_id}, which is not there"
    references = binary.number_at(row, 0, 4)
    if references > 1:
        space.put(references_key, _count_row(references - 1) + row[4:], row)
        return
    body = space.get(body_key)
    assert body is not None, f"body {body_id} is counted, but not there"
    space.delete(body_key, body)
    space.delete(references_key, row)


def shared_entry(row_key: bytes, row: bytes) -> EntryRow | None:
    """Returns the queue entry in a row, if it refers to a body of the cell. Only such entries need their body
    ID translated in a move."""
    if not row_key.startswith(keys.OWNED[0]) or row_key[3] != keys.RowKind.USER:
        return None
    rest = row_key[len(keys.owner_prefix(row_key)) :]
    if not rest.startswith(b"q") or rest.partition(b"\0")[2][:1] not in _ENTRY_TAGS:
        return None
    entry = EntryRow.decode(row)
    return entry if entry.body_id and not entry.body_owner else None
