"""Deduplication records: the results of the sends of the last 24 hours.

Records are grouped into daily generations by accept time. A current one is therefore in this generation or
the previous one, and older generations are deleted in key order. A record identifies no user: its key is a
digest, and its result omits user IDs.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from hashlib import blake2b
from itertools import islice
from typing import NamedTuple

import xxhash

from kvraft.api.limits import REMEMBERED_MS
from kvraft.api.reasons import Reason
from kvraft.machine import sweeps
from kvraft.machine.plain import Outgoing
from kvraft.machine.results import Failed
from kvraft.machine.send_result import SendResult
from kvraft.machine.users.core import keys, placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

_SWEEP = "sent"
_USER, _GROUP = keys.RowKind.USER, keys.RowKind.GROUP
FINGERPRINT_BYTES = 8
"""A record is a fingerprint of this length, followed by a `SendResult`."""
# content type, lengths of payload and conversation ID
_CONTENT = struct.Struct(">III")
# size, lengths of URI, media type and SHA-256
_MEDIA = struct.Struct(">QIII")


def fingerprint(message: Outgoing) -> bytes:
    """Returns a 64-bit hash of a message's content, without its times and TTL. It does not depend on the
    protobuf encoding, which may differ between library versions, because all nodes must agree."""
    payload, conversation = message.payload, message.conversation_id.encode()
    content = _CONTENT.pack(message.content_type, len(payload), len(conversation)) + payload + conversation
    media = message.media
    if media is not None:
        uri, mime_type, sha256 = media.uri.encode(), media.mime_type.encode(), media.sha256
        lengths = _MEDIA.pack(media.size_bytes, len(uri), len(mime_type), len(sha256))
        content += lengths + uri + mime_type + sha256
    return xxhash.xxh3_64_digest(content)


class SendRecord:
    """The deduplication record of a message that is being sent."""

    __slots__ = ("_fingerprint", "_message", "_row_key", "_row_key_before", "_space")

    def __init__(self, space: UserSpace, message: Outgoing) -> None:
        self._space = space
        self._message = message
        self._fingerprint = fingerprint(message)
        group_id = message.group_id
        self._row_key, self._row_key_before = keys.sent_keys(
            space.clock_ms // REMEMBERED_MS,
            _GROUP if group_id else _USER,
            group_id or message.user_id,
            message.sender_id,
            message.message_id,
        )

    def answer(self) -> SendResult | Failed | None:
        """Returns the original result of a duplicate, a failure if the ID was reused, or None if it is
        new."""
        space = self._space
        row = space.get(self._row_key) or space.get(self._row_key_before)
        if row is None and space.migrated is not None:
            row = self._migrated_row(int.from_bytes(space.migrated, "big"))
        if row is None:
            return None
        result = SendResult(row[FINGERPRINT_BYTES:])
        if self._space.clock_ms - result.accept_ms >= REMEMBERED_MS:
            return None
        return result.again() if row.startswith(self._fingerprint) else Failed(Reason.MESSAGE_ID_REUSED)

    def _migrated_row(self, migrated_ms: int) -> bytes | None:
        """Returns the row under the key of data format 2: a migration cannot recompute a hash."""
        space, message = self._space, self._message
        if space.clock_ms - migrated_ms >= REMEMBERED_MS:
            return None
        destination = f"g:{message.group_id}" if message.group_id else f"u:{message.user_id}"
        hashed = f"{destination}\0{message.sender_id}\0{message.message_id}".encode()
        shard = zlib.crc32(destination.encode()) % 1024
        suffix = shard.to_bytes(2, "big") + blake2b(hashed, digest_size=16).digest()
        today, yesterday = (key[: -len(suffix)] + suffix for key in (self._row_key, self._row_key_before))
        return space.state.get(today) or space.state.get(yesterday)

    def remember(self, result: SendResult) -> None:
        """Stores the result of a new message. It must not contain user IDs."""
        self._space.put(self._row_key, self._fingerprint + result.packed, None)


class Record(NamedTuple):
    """The row of a message. Its duplicate flag, which `SendResult.again` sets in every response, records
    whether the message has been deleted."""

    row_key: bytes
    row: bytes

    @property
    def revision(self) -> int:
        """The revision at which the message was accepted."""
        return SendResult(self.row[FINGERPRINT_BYTES:]).revision

    @property
    def is_deleted(self) -> bool:
        """Whether the sender deleted the message for everyone."""
        return bool(self.row[FINGERPRINT_BYTES])

    def rewrite(self, space: UserSpace, *, is_deleted: bool) -> None:
        """Writes the row again with this flag."""
        row = self.row
        space.put(
            self.row_key, row[:FINGERPRINT_BYTES] + bytes((is_deleted,)) + row[FINGERPRINT_BYTES + 1 :], row
        )


def find(space: UserSpace, user_id: str, group_id: str, sender_id: str, message_id: str) -> Record | None:
    """Returns the record of a message that was accepted within the last 24 hours."""
    generation, kind = space.clock_ms // REMEMBERED_MS, _GROUP if group_id else _USER
    for row_key in keys.sent_keys(generation, kind, group_id or user_id, sender_id, message_id):
        row = space.get(row_key)
        if row is not None and space.clock_ms - SendResult(row[FINGERPRINT_BYTES:]).accept_ms < REMEMBERED_MS:
            return Record(row_key, row)
    return None


def check_row(row: bytes) -> None:
    """Raises one of `invariants.UNREADABLE` if a record is malformed."""
    SendResult(row[FINGERPRINT_BYTES:]).tell_service(message_pb2.SendMessageResponse())


def has_forgettable(state: StateReader, clock_ms: int) -> bool:
    """Returns whether there are expired records."""
    return next(_expired(state, clock_ms), None) is not None


def forget(space: UserSpace, rows_max: int) -> int:
    """Deletes up to `rows_max` expired records and returns their number."""
    expired = list(islice(_expired(space.state, space.clock_ms), rows_max))
    for row_key, row in expired:
        space.delete(row_key, row)
    if expired:
        sweeps.move(space.state, _SWEEP, expired[-1][0])
    return len(expired)


def _expired(state: StateReader, clock_ms: int) -> Iterator[tuple[bytes, bytes]]:
    if placement.is_moving(state):
        return iter(())  # a move compares the rows of two cells
    start, end = keys.sent_before(max(0, clock_ms // REMEMBERED_MS - 1))
    return state.scan(min(end, sweeps.place(state, _SWEEP, start)), end)
