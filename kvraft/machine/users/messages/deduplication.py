"""Deduplication records: the results of the sends of the last 24 hours.

Records are grouped into daily generations by accept time. A current one is therefore in this generation or
the previous one, and older generations are deleted in key order. A record identifies no user: its key is a
digest, and its result omits user IDs. The next owner of an ID does not inherit it.

A scheduled message has a second record, by which it can be edited and deleted. That one is in the generation
of its due time, and its key ends with the message's revision.

The deletion of a direct message that has no record can leave a *deletion record*, because the sender's
history in another cell shows it only later. Its digest includes the revision, so no send finds it.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from hashlib import blake2b
from itertools import islice
from typing import NamedTuple

import xxhash

from kvraft.api import binary
from kvraft.api.limits import REMEMBERED_MS
from kvraft.api.reasons import Reason
from kvraft.machine import features, send_result, sweeps
from kvraft.machine.keys import prefix_end
from kvraft.machine.plain import Outgoing, Times
from kvraft.machine.results import Failed
from kvraft.machine.send_result import SendResult
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import group_rows, keys, placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

Change = message_pb2.EditMessageRequest | message_pb2.DeleteMessageRequest
_SWEEP = "sent"
_USER, _GROUP = keys.RowKind.USER, keys.RowKind.GROUP
FINGERPRINT_BYTES = 8
"""A record is a fingerprint of this length, followed by a `SendResult` and optionally a `Lifetime`. The first
byte of the result, its duplicate flag, holds the record's flags instead. With `_HAS_SCOPE`, the scope's ID
and its length precede the lifetime."""
_DELETED, _HAS_LIFETIME, _SILENT, _SYSTEM, _HAS_SCOPE = 1, 2, 4, 8, 16
_LIFETIME = struct.Struct("<QQQ?")
# content type, lengths of payload and conversation ID
_CONTENT = struct.Struct(">III")
# size, lengths of URI, media type and SHA-256
_MEDIA = struct.Struct(">QIII")
# reply_to_revision, silent, system
_ROLE = struct.Struct(">Q??")


class Lifetime(NamedTuple):
    """When a message is due, expires and disappears (0: not set), and whether the history keeps it."""

    due_ms: int = 0
    expire_ms: int = 0
    disappear_ms: int = 0
    is_kept: bool = False


class Role(NamedTuple):
    """The fields of a `Message` that the events of its edits and its deletion repeat."""

    silent: bool = False
    scope_group_id: str = ""
    system: bool = False


def fingerprint(message: Outgoing) -> bytes:
    """Returns a 64-bit hash of a message's content, without its times and TTL. It does not depend on the
    protobuf encoding, which may differ between library versions, because all nodes must agree."""
    payload, conversation = message.payload, message.conversation_id.encode()
    content = binary.joined(
        _CONTENT.pack(message.content_type, len(payload), len(conversation)), payload, conversation
    )
    media = message.media
    if media is not None:
        uri, mime_type, sha256 = media.uri.encode(), media.mime_type.encode(), media.sha256
        lengths = _MEDIA.pack(media.size_bytes, len(uri), len(mime_type), len(sha256))
        content += lengths + uri + mime_type + sha256
    if message.reply_to_revision or message.silent or message.system:
        role = _ROLE.pack(message.reply_to_revision, message.silent, message.system)
        content = role + message.scope_group_id.encode() + b"\0" + content
    return xxhash.xxh3_64_digest(content)


def _keys_of(space: UserSpace, message: Outgoing) -> tuple[bytes, bytes]:
    """Returns the keys of a message's record for today and yesterday, which together cover the last 24
    hours."""
    kind, destination = (_GROUP, message.group_id) if message.group_id else (_USER, message.user_id)
    return keys.sent_keys(
        space.clock_ms // REMEMBERED_MS, kind, destination, message.sender_id, message.message_id
    )


class SendRecord:
    """The deduplication record of a message that is being sent."""

    __slots__ = ("_fingerprint", "_message", "_previous", "_row_key", "_row_key_before", "_space")

    def __init__(self, space: UserSpace, message: Outgoing) -> None:
        self._space = space
        self._message = message
        self._fingerprint = fingerprint(message)
        self._previous: bytes | None = None
        """A void record that the new one replaces."""
        self._row_key, self._row_key_before = _keys_of(space, message)

    def answer(self) -> SendResult | Failed | None:
        """Returns the original result of a duplicate, a failure if the ID was reused, or None if it is
        new."""
        space = self._space
        row = space.get(self._row_key) or space.get(self._row_key_before)
        if row is None and space.migrated is not None:
            row = self._migrated_row(int.from_bytes(space.migrated, "big"))
        if row is None:
            return None
        result = _result_of(row)
        # The previous generation also holds records that are up to 48 hours old.
        if space.clock_ms - result.accept_ms >= REMEMBERED_MS:
            return None
        if space.level >= features.MESSAGE_LIFETIME and self._is_void(result, row):
            self._previous = space.get(self._row_key)
            return None
        return (
            result.as_duplicate() if row.startswith(self._fingerprint) else Failed(Reason.MESSAGE_ID_REUSED)
        )

    def _is_void(self, result: SendResult, row: bytes) -> bool:
        """Returns whether a record belongs to an earlier owner of the sender's or the destination's ID."""
        state, message, accepted = self._space.state, self._message, (result.accept_ms, result.revision)
        is_other = not row.startswith(self._fingerprint)
        if revocations.is_erased_since(state, message.user_id, *accepted) or is_for_earlier_group(
            state, message.group_id, result.accept_ms
        ):
            return is_other  # a retry must not reach the new owner
        if not revocations.is_erased_since(state, message.sender_id, *accepted):
            return False
        sender, read_at = revocations.find(state, message.sender_id), self._space.foreign_revision
        # An attempt that read its sender before the erasure was only delayed, and is not the new owner's.
        is_late = self._space.level >= features.LATE_ATTEMPTS and 0 < read_at < sender.erase_revision
        # The allowance for clock skew must not turn the retry of a send after the erasure into a new message.
        is_earlier = accepted < (sender.erase_time_ms, sender.erase_revision)
        return is_other or (is_earlier and sender.reuse_time_ms >= result.accept_ms and not is_late)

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

    def remember(self, result: SendResult, times: Times) -> None:
        """Stores the result of a new message, which must not contain user IDs, and when the message is due
        and expires."""
        has_details = times.due_ms or times.expire_ms or self._message.silent or self._message.system
        if has_details and self._space.level >= features.MESSAGE_LIFETIME:
            self._remember_with_lifetime(result, times)
        else:
            self._space.put(self._row_key, binary.joined(self._fingerprint, result.packed), self._previous)

    def _remember_with_lifetime(self, result: SendResult, times: Times) -> None:
        """Stores a record with the times and role that an edit or deletion needs, because the message itself
        may be gone by then."""
        space, message = self._space, self._message
        lifetime = _LIFETIME.pack(times.due_ms, times.expire_ms, message.disappear_ms, message.keep_history)
        flags = _HAS_LIFETIME | (_SILENT if message.silent else 0) | (_SYSTEM if message.system else 0)
        if scope := message.scope_group_id.encode():
            flags, scope = flags | _HAS_SCOPE, scope + bytes((len(scope),))
        row = self._fingerprint + bytes((flags,)) + result.packed[1:] + scope + lifetime
        space.put(self._row_key, row, self._previous)
        if times.due_ms:
            # The first record may expire before the message is due.
            row_key = _in_generation(self._row_key, times.due_ms // REMEMBERED_MS)
            space.put(row_key + result.revision.to_bytes(8), row, None)


def is_for_earlier_group(state: StateReader, group_id: str, accept_ms: int) -> bool:
    """Returns whether a message went to a deleted group whose ID is in use again."""
    group = group_rows.find(state, group_id) if group_id else None
    return group is not None and accept_ms < group.create_time.ToMilliseconds()


def _result_of(row: bytes) -> SendResult:
    return SendResult(_parts(row)[0])


def _parts(row: bytes) -> tuple[bytes, bytes]:
    """Returns the result and the scope's ID in a record."""
    flags = int.from_bytes(row[FINGERPRINT_BYTES : FINGERPRINT_BYTES + 1])
    rest = row[FINGERPRINT_BYTES : -_LIFETIME.size if flags & _HAS_LIFETIME else None]
    if not flags & _HAS_SCOPE:
        return rest, b""
    scope_at = -1 - int.from_bytes(rest[-1:])
    return rest[:scope_at], rest[scope_at:-1]


def _in_generation(row_key: bytes, generation: int) -> bytes:
    """Returns the key of the same record in another generation."""
    prefix = keys.sent_before(generation)[1]
    return prefix + row_key[len(prefix) :]


class Record(NamedTuple):
    """A stored record."""

    row_key: bytes
    row: bytes

    @property
    def result(self) -> SendResult:
        return _result_of(self.row)

    @property
    def lifetime(self) -> Lifetime:
        if not self.row[FINGERPRINT_BYTES] & _HAS_LIFETIME:
            return Lifetime()
        return Lifetime(*_LIFETIME.unpack(self.row[-_LIFETIME.size :]))

    @property
    def role(self) -> Role:
        flags = self.row[FINGERPRINT_BYTES]
        return Role(bool(flags & _SILENT), _parts(self.row)[1].decode(), bool(flags & _SYSTEM))

    @property
    def is_deleted(self) -> bool:
        """Whether the message was deleted for everyone."""
        return bool(self.row[FINGERPRINT_BYTES] & _DELETED)

    def rewrite(self, space: UserSpace, *, is_deleted: bool) -> None:
        """Writes the row again, and marks it as deleted if `is_deleted`. A mark is never removed."""
        row = bytearray(self.row)
        row[FINGERPRINT_BYTES] |= _DELETED if is_deleted else 0
        space.put(self.row_key, bytes(row), self.row)


def find(space: UserSpace, request: Change) -> list[Record]:
    """Returns the records of a message that was sent or due within the last 24 hours, or is not due yet.

    If its ID was used again, the request's revision selects the message; the default is the latest."""
    generation, group_id = space.clock_ms // REMEMBERED_MS, request.group_id
    kind, destination = (_GROUP, group_id) if group_id else (_USER, request.user_id)
    row_keys = keys.sent_keys(generation, kind, destination, request.sender_id, request.message_id)
    records = [Record(each, row) for each in dict.fromkeys(row_keys) if (row := space.get(each)) is not None]
    records = [each for each in records if space.clock_ms - each.result.accept_ms < REMEMBERED_MS]
    is_unscheduled = records and not records[0].lifetime.due_ms
    is_found = is_unscheduled and request.revision in (0, records[0].result.revision)
    if not is_found and space.level >= features.MESSAGE_LIFETIME:
        records += _scheduled(space, row_keys[1], max(0, generation - 1))
    revision = request.revision or max((each.result.revision for each in records), default=0)
    return [each for each in records if each.result.revision == revision]


def _scheduled(space: UserSpace, row_key: bytes, generation: int) -> Iterator[Record]:
    """Yields the second records of a message ID, from each generation that has any rows."""
    while found := next(space.state.scan(keys.sent_before(generation)[1], keys.SENT[1]), None):
        space.looked_at += 2
        generation = int.from_bytes(found[0][1:5])
        prefix = _in_generation(row_key, generation)
        for each in map(Record._make, space.state.scan(prefix + b"\0", prefix_end(prefix))):
            if space.clock_ms - each.lifetime.due_ms < REMEMBERED_MS:
                yield each
        generation += 1


def _deletion_keys(space: UserSpace, request: Change, revision: int) -> tuple[bytes, bytes]:
    generation, name = space.clock_ms // REMEMBERED_MS, f"{request.message_id}\0{revision}"
    return keys.sent_keys(generation, _USER, request.user_id, request.sender_id, name)


def record_deletion(space: UserSpace, request: Change, revision: int) -> None:
    """Stores the deletion record of a direct message, for at least 24 hours."""
    row_key = _deletion_keys(space, request, revision)[0]
    result = send_result.accepted(0, revision, space.clock_ms, 0)
    space.put(row_key, bytes(FINGERPRINT_BYTES) + result.packed, space.get(row_key))


def has_deletion_record(space: UserSpace, request: Change, revision: int) -> bool:
    """Returns whether `record_deletion` has stored a record that is still kept."""
    current, previous = _deletion_keys(space, request, revision)
    return space.get(current) is not None or space.get(previous) is not None


def check_row(row: bytes) -> None:
    """Raises one of `invariants.UNREADABLE` if a record is malformed."""
    _result_of(row).details()


def has_forgettable(state: StateReader, clock_ms: int) -> bool:
    """Returns whether there are expired records."""
    return next(_expired(state, clock_ms), None) is not None


def forget(space: UserSpace, rows_max: int) -> int:
    """Deletes up to `rows_max` expired records and returns their number."""
    expired = list(islice(_expired(space.state, space.clock_ms), rows_max))
    for row_key, row in expired:
        space.delete(row_key, row)
    if expired:
        sweeps.resume_after(space.state, _SWEEP, expired[-1][0])
    return len(expired)


def _expired(state: StateReader, clock_ms: int) -> Iterator[tuple[bytes, bytes]]:
    if placement.is_moving(state):
        return iter(())  # a move compares the rows of two cells
    # Yesterday's generation may still hold records that are under 24 hours old.
    start, end = keys.sent_before(max(0, clock_ms // REMEMBERED_MS - 1))
    return state.scan(min(end, sweeps.cursor(state, _SWEEP, start)), end)
