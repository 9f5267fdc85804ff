"""The cursor of HistoryService.Synchronize: opaque to devices, and valid on every node."""

from __future__ import annotations

import base64
import struct
from enum import IntEnum
from typing import NamedTuple

import xxhash

from kvraft.api.shards import SHARDS
from kvraft.rpc.core.rules import invalid

_PLAIN = 1
"""The version of a cursor without the fields of a snapshot."""
_POSITION_BYTES_MAX = 300
# version, hash of the user ID, `since`, `deferred_since`, `after`'s revision, lengths of the shard sets
_FIXED = struct.Struct(">B6Q2B")
_UNTIL = struct.Struct(">2Q")
_HAS_UNTIL = 0x40
"""In the version: `Cursor.until` follows the fixed part."""
_CHECKSUM_BYTES = 4


class Position(NamedTuple):
    """A state of the user's cell. A move lowers neither value."""

    revision: int = 0
    clock_ms: int = 0


class Stage(IntEnum):
    """What a pass returns."""

    CHANGES = 0
    SNAPSHOT = 1
    """All conversations."""
    OVERTAKEN = 2
    """The conversations that have changed during the pages of a snapshot, which may have missed them."""


_VERSIONS = {
    _PLAIN + 2 * stage + lacks_deferred: (stage, lacks_deferred)
    for stage in Stage
    for lacks_deferred in (False, True)
}


class Cursor(NamedTuple):
    """A device's synchronization position. A *pass* is a series of pages, of which the last has no
    `has_more`. Sets of shards are bitmaps."""

    since: Position
    """The end of the last pass."""
    deferred: int = 0
    """The shards whose groups that pass omitted."""
    deferred_since: Position = Position()
    """The position up to which the device has the changes of the deferred groups. Without any, an advanced
    cursor keeps the end of the last pass here, because events about reactions in groups can be late."""
    omitted: int = 0
    """The shards whose groups the current pass has omitted."""
    after: tuple[int, bytes] = (0, b"")
    """The revision and name of the last change in the current pass. In a snapshot, 0 and its position."""
    stage: Stage = Stage.CHANGES
    lacks_deferred: bool = False
    """Whether a snapshot has omitted the deferred groups, so that the device has nothing of them."""
    until: Position | None = None
    """Where the pass will end, once only reactions are left (`sync_reactions`). They then define `after`."""

    def oldest(self) -> Position:
        """Returns the position up to which the device has every change."""
        return self.deferred_since if self.deferred else self.since

    def of_group(self, shard: int) -> Position:
        """Returns the position up to which the device has the changes of a shard's groups."""
        return self.deferred_since if self.deferred >> shard & 1 else self.since

    def of_reactions(self, shard: int) -> Position:
        """Like `of_group`, for their reactions."""
        return self.of_group(shard) if self.deferred else self.last_pass()

    def last_pass(self) -> Position:
        """Returns where the last pass has ended, for a cursor without deferred groups."""
        return self.deferred_since if self.deferred_since.revision else self.since

    def lacks(self, shard: int) -> bool:
        """Returns whether the device has nothing of the groups of a shard."""
        return self.lacks_deferred and bool(self.deferred >> shard & 1)

    def after_pass(self, now: Position) -> Cursor:
        """Returns the cursor that ends the current pass. The shards that it omitted become the deferred
        ones."""
        if not self.omitted:
            return Cursor(now)
        # All deferred shards share one position, so the older one stays if a shard was omitted again.
        is_repeated = bool(self.omitted & self.deferred)
        lacks_deferred = self.stage != Stage.CHANGES or (is_repeated and self.lacks_deferred)
        since = self.deferred_since if is_repeated else self.since if self.deferred else self.last_pass()
        return Cursor(now, self.omitted, since, lacks_deferred=lacks_deferred)


def encode(user_id: str, cursor: Cursor) -> str:
    """Encodes a cursor. It includes a checksum and a hash of the user ID, by which `decode` recognizes a
    damaged cursor or another user's."""
    sets = [each.to_bytes((each.bit_length() + 7) // 8) for each in (cursor.deferred, cursor.omitted)]
    numbers = *cursor.since, *cursor.deferred_since, cursor.after[0], *map(len, sets)
    version = _PLAIN + 2 * cursor.stage + cursor.lacks_deferred
    until = b"" if cursor.until is None else _UNTIL.pack(*cursor.until)
    fixed = _FIXED.pack(version | (_HAS_UNTIL if until else 0), _hash(user_id), *numbers)
    data = b"".join((fixed, until, *sets, cursor.after[1]))
    return base64.urlsafe_b64encode(xxhash.xxh32_digest(data) + data).decode()


def decode(user_id: str, text: str) -> Cursor | None:
    """Decodes a cursor. Returns None, which makes the device reload, if it is empty or of another user or
    version. Raises RequestError if it is damaged."""
    if not text:
        return None
    try:
        decoded = base64.b64decode(text, altchars=b"-_", validate=True)
        data = decoded[_CHECKSUM_BYTES:]
        if decoded[:_CHECKSUM_BYTES] != xxhash.xxh32_digest(data):
            raise ValueError(text)
        if int.from_bytes(data[:1]) & ~_HAS_UNTIL not in _VERSIONS:
            return None
        version, user_hash, *positions, revision, deferred_bytes, omitted_bytes = _FIXED.unpack_from(data)
        until = Position(*_UNTIL.unpack_from(data, _FIXED.size)) if version & _HAS_UNTIL else None
        sets_at = _FIXED.size + (0 if until is None else _UNTIL.size)
        position_bytes = len(data) - sets_at - deferred_bytes - omitted_bytes
        if max(deferred_bytes, omitted_bytes) > SHARDS // 8 or position_bytes > _POSITION_BYTES_MAX:
            raise ValueError(text)
    except (ValueError, struct.error):
        raise invalid("cursor", "is invalid; pass the `cursor` of a response unchanged, or omit it") from None
    if user_hash != _hash(user_id):
        return None
    deferred, rest = data[sets_at:][:deferred_bytes], data[sets_at + deferred_bytes :]
    return Cursor(
        Position(*positions[:2]),
        int.from_bytes(deferred),
        Position(*positions[2:]),
        int.from_bytes(rest[:omitted_bytes]),
        (revision, rest[omitted_bytes:]),
        *_VERSIONS[version & ~_HAS_UNTIL],
        until,
    )


def _hash(user_id: str) -> int:
    return xxhash.xxh3_64_intdigest(user_id.encode())
