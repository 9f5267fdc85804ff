"""Blocks: consecutive entries of a log in one row. A disk format: every node must write the same bytes.

A block has the key of its last entry. Integers are little-endian:

    header      number 8, accept time 8, BLOCK 1, revision 8: the base values; entries 1, size of the table 2
    records     two 8-byte integers for each entry, with these bit fields from the highest:
                    revision offset 40, size of the body 12, size of its last part 12
                    accept time offset 40, number offset 8, flags 8, position in the table 8
    table       each distinct pair of shared parts, with abbreviated IDs
    bodies      for each entry: the message ID, the content, and the last part

A `Message` is split at field boundaries, and is restored byte for byte:

    message ID (1) | shared (2 to 6) | content (7, 8) | shared (9) | last part (10 and above)

Records have a fixed size so that a reader finds an entry by bisection, and decodes no other.
"""

from __future__ import annotations

import re
import struct
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from itertools import accumulate

from kvraft.api.protowire import Reader
from kvraft.machine import fields
from kvraft.machine.users.history.history_rows import BLOCK, Entry, Place
from kvraft.v1.message_pb2 import Message

ROW_BYTES_MAX = 4_072
"""With its checksum and the page header, a full block fills one LMDB overflow page of 4 KiB. Pages that hold
several rows are only about two thirds full."""
ENTRIES_MAX = 255

_HEADER = struct.Struct("<QQBQBH")
_RECORD = struct.Struct("<QQ")
_HEADER_BYTES, _RECORD_BYTES, _KIND_AT = _HEADER.size, _RECORD.size, 16
_OFFSET_SHIFT, _OFFSET_END = 24, 1 << 40
_TIME_BIAS = 1 << 39
"""Entries from different cells need not be in time order."""
_SIZE_BITS, _SIZE_MASK = 12, 0xFFF

_KIND, _ID_FORM, _UNNUMBERED, _HAS_VERSIONS = 0x03, 0x0C, 0x10, 0x20
"""The flags."""
_VERBATIM, _HEX, _LOWER_UUID, _UPPER_UUID = 0x00, 0x04, 0x08, 0x0C
"""The forms of a message ID. The first two begin with their size."""
_ID_TAG = Message(message_id="m").SerializeToString().removesuffix(b"\x01m")
"""The protobuf tag of `Message.message_id`."""

_SEPARATOR, _UUID_MARK, _PEER_MARK, _OWNER_MARK = b"\xfc", b"\xfd", b"\xfe", b"\xff"
"""Bytes that UTF-8 does not use."""
_ANY_MARK = re.compile(rb"[\xfc-\xff]")
_UUID = re.compile(rb"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_UUID_IN_UPPER_CASE = re.compile(_UUID.pattern.upper())
_ABBREVIATED_UUID = re.compile(_UUID_MARK + rb"(.{16})", re.DOTALL)
_HEX_ID = re.compile(rb"(?:[0-9a-f]{2}){1,63}")


def is_block(row: bytes) -> bool:
    """Returns whether a row among the entries of a log is a block."""
    return len(row) > _KIND_AT and row[_KIND_AT] == BLOCK


class Block:
    """A block that is being read. Raises struct.error or ValueError if the row is malformed."""

    def __init__(self, log: Place, row: bytes) -> None:
        self.row = row
        self.number, self.accept_ms, _, self.revision, self.count, table_bytes = _HEADER.unpack_from(row)
        integers = struct.unpack_from(f"<{2 * self.count}Q", row, _HEADER_BYTES)
        self._positions, self._details = integers[::2], integers[1::2]
        self.table_at = _HEADER_BYTES + _RECORD_BYTES * self.count
        self.bodies_at = self.table_at + table_bytes
        self.shared = _expanded(log, row[self.table_at : self.bodies_at]).split(_SEPARATOR)
        sizes = [position >> _SIZE_BITS & _SIZE_MASK for position in self._positions]
        self._starts = list(accumulate(sizes, initial=self.bodies_at))
        if not self.count or self._starts[-1] != len(row):
            raise ValueError("the entries of a block do not add up to its size")

    def index(self, revision: int) -> int:
        """Returns the number of entries before a revision."""
        return bisect_left(self._positions, (revision - self.revision) << _OFFSET_SHIFT)

    def entry(self, index: int) -> Entry:
        """Decodes one entry."""
        row, position, details = self.row, self._positions[index], self._details[index]
        start, end = self._starts[index], self._starts[index + 1]
        flags, shared_at, last_at = details >> 8 & 0xFF, 2 * (details & 0xFF), end - (position & _SIZE_MASK)
        form = flags & _ID_FORM
        if form >= _LOWER_UUID:
            content_at = start + 16
            text = _uuid_text(row[start:content_at])
            id_field = _ID_TAG + b"\x24" + (text if form == _LOWER_UUID else text.upper())
        else:
            content_at = start + 1 + row[start]
            id_field = row[start + 1 : content_at]
            if form == _HEX:
                id_field = b"%b%c%b" % (_ID_TAG, 2 * len(id_field), id_field.hex().encode())
        shared = self.shared
        return Entry(
            self.revision + (position >> _OFFSET_SHIFT),
            self.number + (details >> 16 & 0xFF),
            self.accept_ms + (details >> _OFFSET_SHIFT) - _TIME_BIAS,
            flags & _KIND,
            b"".join(
                (
                    id_field,
                    shared[shared_at],
                    row[content_at:last_at],
                    shared[shared_at + 1],
                    row[last_at:end],
                )
            ),
            not flags & _UNNUMBERED,
            flags & _HAS_VERSIONS != 0,
        )

    def entries(self) -> list[Entry]:
        """Decodes all entries."""
        try:
            return [self.entry(index) for index in range(self.count)]
        except IndexError:
            raise ValueError("an entry of a block refers to bytes that it lacks") from None

    def without(self, index: int) -> bytes | None:
        """Returns the row without an entry, or None if that would change its key or its table."""
        shared = [details & 0xFF for details in self._details]
        if index == self.count - 1 or shared.count(shared[index]) == 1:
            return None
        row, record_at = self.row, _HEADER_BYTES + _RECORD_BYTES * index
        header = _HEADER.pack(
            self.number, self.accept_ms, BLOCK, self.revision, self.count - 1, self.bodies_at - self.table_at
        )
        middle = row[record_at + _RECORD_BYTES : self._starts[index]]
        return b"".join((header, row[_HEADER_BYTES:record_at], middle, row[self._starts[index + 1] :]))


class Builder:
    """A block that is being written. Entries are added in revision order."""

    def __init__(self, log: Place, block: Block | None = None) -> None:
        """Begins with the entries of `block`, without decoding them."""
        self._log = log
        self.count = self._number = self._accept_ms = self._revision = 0
        self._records, self._table, self._bodies = bytearray(), bytearray(), bytearray()
        self._shared: dict[tuple[bytes, bytes], int] = {}
        self._pairs = 0
        if block is not None:
            self.count, self._number, self._accept_ms = block.count, block.number, block.accept_ms
            self._revision, self._pairs = block.revision, len(block.shared) // 2
            self._records += block.row[_HEADER_BYTES : block.table_at]
            self._table += block.row[block.table_at : block.bodies_at]
            self._bodies += block.row[block.bodies_at :]
            for at in range(self._pairs):
                self._shared[block.shared[2 * at], block.shared[2 * at + 1]] = at

    def add(self, entry: Entry) -> bool:
        """Appends an entry. Returns False if it does not fit."""
        if not self.count:
            self._number, self._accept_ms, self._revision = entry.number, entry.accept_ms, entry.revision
        revision, number = entry.revision - self._revision, entry.number - self._number
        time = entry.accept_ms - self._accept_ms + _TIME_BIAS
        message = entry.message
        is_in_range = revision < _OFFSET_END and 0 <= time < _OFFSET_END and 0 <= number <= 0xFF
        if not is_in_range or self.count >= ENTRIES_MAX or len(message) > ROW_BYTES_MAX:
            return False
        parts = _Parts(message)
        shared_at, addition = self._shared.get(parts.shared, self._pairs), b""
        if shared_at == self._pairs:
            addition = _SEPARATOR * (shared_at > 0) + _abbreviated(self._log, _SEPARATOR.join(parts.shared))
        size_bytes = _HEADER_BYTES + len(self._records) + len(self._table) + len(self._bodies)
        if size_bytes + _RECORD_BYTES + len(addition) + len(parts.body) > ROW_BYTES_MAX:
            return False
        if addition:
            self._shared[parts.shared] = shared_at
            self._pairs += 1
            self._table += addition
        flags = parts.id_form | entry.kind | (0 if entry.is_numbered else _UNNUMBERED)
        flags |= _HAS_VERSIONS if entry.has_versions else 0
        self._records += _RECORD.pack(
            revision << _OFFSET_SHIFT | len(parts.body) << _SIZE_BITS | parts.last_bytes,
            time << _OFFSET_SHIFT | number << 16 | flags << 8 | shared_at,
        )
        self._bodies += parts.body
        self.count += 1
        return True

    def row(self) -> bytes:
        """Returns the row."""
        header = _HEADER.pack(
            self._number, self._accept_ms, BLOCK, self._revision, self.count, len(self._table)
        )
        return b"".join((header, self._records, self._table, self._bodies))


def rows(log: Place, entries: Iterable[Entry]) -> Iterator[tuple[int, bytes]]:
    """Yields the rows that hold these entries, each with its last revision. An entry that fits no block gets
    a row of its own."""
    builder, last = Builder(log), None
    for entry in entries:
        if not builder.add(entry):
            if last is not None:
                yield last.revision, builder.row()
            builder, last = Builder(log), None
            if not builder.add(entry):
                yield entry.revision, entry.encode()
                continue
        last = entry
    if last is not None:
        yield last.revision, builder.row()


class _Parts:
    """A message, split as in the module's docstring. `shared` goes into the table, and `last_bytes` is the
    size of the last part of `body`. Whatever is not canonically encoded stays in the body."""

    def __init__(self, message: bytes) -> None:
        reader = Reader(message)
        message_id = reader.data(fields.Message_message_id)
        shared_at = reader.at
        reader.data(fields.Message_sender_id)
        reader.data(fields.Message_sender_device_id)
        reader.data(fields.Message_user_id)
        reader.data(fields.Message_group_id)
        reader.integer(fields.Message_content_type)
        content_at = reader.at
        reader.data(fields.Message_payload)
        reader.data(fields.Message_media)
        content_end = reader.at
        reader.data(fields.Message_conversation_id)
        first, second = message[shared_at:content_at], message[content_end : reader.at]
        # The ID's size must fit one byte, and a mark in the shared parts would be taken for an abbreviation.
        if shared_at > 0xFF or _ANY_MARK.search(first + second):
            self.id_form, self.body, self.shared, self.last_bytes = _VERBATIM, b"\0" + message, (b"", b""), 0
            return
        if _UUID.fullmatch(message_id):
            form, id_bytes = _LOWER_UUID, _uuid_bytes(message_id)
        elif _UUID_IN_UPPER_CASE.fullmatch(message_id):
            form, id_bytes = _UPPER_UUID, _uuid_bytes(message_id)
        elif _HEX_ID.fullmatch(message_id):
            form, id_bytes = _HEX, b"%c%b" % (len(message_id) // 2, bytes.fromhex(message_id.decode()))
        else:
            form, id_bytes = _VERBATIM, b"%c%b" % (shared_at, message[:shared_at])
        self.body = id_bytes + message[content_at:content_end] + message[reader.at :]
        self.id_form, self.shared, self.last_bytes = form, (first, second), len(message) - reader.at


def _uuid_bytes(text: bytes) -> bytes:
    return bytes.fromhex(text.replace(b"-", b"").decode())


def _uuid_text(value: bytes) -> bytes:
    digits = value.hex()
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}".encode()


def _abbreviated(log: Place, shared: bytes) -> bytes:
    """Replaces the IDs that the key of the row contains with one byte, and other UUIDs with 17."""
    shared = shared.replace(log.owner_id(), _OWNER_MARK)
    if log.name:
        shared = shared.replace(log.name[1:], _PEER_MARK)
    return _UUID.sub(lambda found: _UUID_MARK + _uuid_bytes(found[0]), shared)


def _expanded(log: Place, table: bytes) -> bytes:
    """Reverses `_abbreviated`."""
    # UUIDs first, because their raw bytes may equal the other marks.
    if _UUID_MARK in table:
        table = _ABBREVIATED_UUID.sub(lambda found: _uuid_text(found[1]), table)
    return table.replace(_PEER_MARK, log.name[1:]).replace(_OWNER_MARK, log.owner_id())
