"""Reads and writes the protobuf wire format directly, for the most frequent messages.

`protowire.pyx` is the native form of this module, which is several times as fast as message objects. Field
numbers are below 2,048.
"""

from __future__ import annotations

from collections.abc import Sequence

from google.protobuf.timestamp_pb2 import Timestamp

_VARINT, _FIXED64, _LENGTH = 0, 1, 2
_SECONDS, _NANOS = Timestamp.SECONDS_FIELD_NUMBER, Timestamp.NANOS_FIELD_NUMBER
_UINT64_MAX = (1 << 64) - 1


class Reader:
    """Reads canonical encodings: ascending field numbers, shortest varints, and no default values.

    Each method consumes its field only if that comes next and is canonical, and otherwise returns the default
    value. The values are therefore meaningful only if `leave` then reports that nothing was left over.
    """

    __slots__ = ("_after", "at", "encoded", "end")

    def __init__(self, encoded: bytes) -> None:
        self.encoded = encoded
        self.at = 0
        self.end = len(encoded)
        """The end of the message that is being read."""
        self._after = 0
        """The position after the last varint that was decoded."""

    def integer(self, number: int, most: int = _UINT64_MAX) -> int:
        """Reads an unsigned integer, enum or bool field of at most `most`."""
        value = self._field(number << 3 | _VARINT)
        if value == 0 or value > most:
            return 0
        self.at = self._after
        return value

    def integers(self, number: int) -> list[int]:
        """Reads a packed field of uint64 values."""
        values: list[int] = []
        start = self.at
        outer = self.enter(number)
        if outer:
            while (value := self._varint(self.at)) != 0 or self._is_zero(self.at):
                values.append(value)
                self.at = self._after if value else self.at + 1
            if not self.leave(outer):
                self.at = start
        return values

    def zero(self, number: int) -> bool:
        """Reads an optional integer field if it is set to 0. Returns whether it is."""
        if self._varint(self.at) != number << 3 | _VARINT or not self._is_zero(self._after):
            return False
        self.at = self._after + 1
        return True

    def skip(self, number: int) -> None:
        """Moves past all values of a length-delimited field, empty ones included."""
        while self._varint(self.at) == number << 3 | _LENGTH:
            if self._is_zero(self._after):
                self.at = self._after + 1
            elif not self.data(number):
                return

    def data(self, number: int) -> bytes:
        """Reads a bytes field."""
        size, start = self._field(number << 3 | _LENGTH), self._after
        if not size or start + size > self.end:
            return b""
        self.at = end = start + size
        return self.encoded[start:end]

    def text(self, number: int) -> str:
        """Reads a string field. Raises UnicodeDecodeError."""
        return self.data(number).decode()

    def enter(self, number: int) -> int:
        """Descends into a non-empty message field. Returns the argument for `leave`, or 0 if it is absent."""
        size, start, outer = self._field(number << 3 | _LENGTH), self._after, self.end
        if not size or start + size > outer:
            return 0
        self.at, self.end = start, start + size
        return outer

    def leave(self, outer: int) -> bool:
        """Moves past the message that was entered. Returns whether all of it was read."""
        is_complete = self.at == self.end
        self.at, self.end = self.end, outer
        return is_complete

    def skip_from(self, number: int) -> bool:
        """Skips fields with this or a higher number. Returns whether that reached the end."""
        while (tag := self._varint(self.at)) >> 3 >= number:
            if tag & 7 == _FIXED64:
                self.at = self._after + 8
            elif tag & 7 == _VARINT and self._varint(self._after):
                self.at = self._after
            elif tag > 0x3FFF or not self.data(tag >> 3):
                return False
        return self.at == self.end

    def _is_zero(self, at: int) -> bool:
        """Returns whether the varint at a position is 0, which `_varint` cannot distinguish from an invalid
        one."""
        return at < self.end and self.encoded[at] == 0

    def _field(self, tag: int) -> int:
        """Returns the varint that follows the next tag if that is `tag`, and otherwise 0."""
        at, encoded = self.at + 1, self.encoded
        if tag > 0x7F:
            if at >= self.end or encoded[at - 1] != tag & 0x7F | 0x80:
                return 0
            at, tag = at + 1, tag >> 7
        if at >= self.end or encoded[at - 1] != tag:
            return 0
        if (value := encoded[at]) > 0x7F:
            return self._varint(at)
        self._after = at + 1
        return value

    def _varint(self, at: int) -> int:
        """Returns the varint at a position; 0 if it is truncated, padded or too large."""
        value = shift = 0
        while at < self.end:
            byte = self.encoded[at]
            at += 1
            if byte == 0 or (shift == 63 and byte > 1):
                return 0
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                self._after = at
                return value
            shift += 7
        return 0


class Writer:
    """Builds an encoded message field by field."""

    __slots__ = ("_buffer",)

    def __init__(self) -> None:
        self._buffer = bytearray()

    def integer(self, number: int, value: int) -> None:
        """Writes an unsigned integer, enum or bool field, unless it has the default value."""
        if value:
            self._varint(number << 3 | _VARINT)
            self._varint(value)

    def integers(self, number: int, values: Sequence[int]) -> None:
        """Writes a packed field of uint64 values, unless it is empty."""
        if values:
            start = self.begin(number)
            for value in values:
                self._varint(value)
            self.end(start)

    def text(self, number: int, value: str) -> None:
        """Writes a string field, unless it is empty."""
        if value:
            self.data(number, value.encode())

    def data(self, number: int, value: bytes) -> None:
        """Writes a bytes field or an encoded message field."""
        self.header(number, len(value))
        self._buffer += value

    def header(self, number: int, size: int) -> None:
        """Starts a message field whose contents will have `size` bytes."""
        if number < 16 and size < 0x80:
            self._buffer.append(number << 3 | _LENGTH)
            self._buffer.append(size)
        else:
            self._varint(number << 3 | _LENGTH)
            self._varint(size)

    def timestamp(self, number: int, time_ms: int) -> None:
        """Writes a Timestamp field, given milliseconds since the Unix epoch."""
        start = self.begin(number)
        self.integer(_SECONDS, time_ms // 1_000)
        self.integer(_NANOS, time_ms % 1_000 * 1_000_000)
        self.end(start)

    def fields(self, encoded: bytes) -> None:
        """Appends encoded fields."""
        self._buffer += encoded

    def begin(self, number: int) -> int:
        """Starts a small message field whose size is not yet known. Returns the argument for `end`."""
        self._varint(number << 3 | _LENGTH)
        self._buffer.append(0)
        return len(self._buffer)

    def end(self, start: int) -> None:
        """Completes a message field by filling in its length."""
        size = len(self._buffer) - start
        # `begin` reserved one byte, so each further byte of the length is inserted.
        while size > 0x7F:
            self._buffer[start - 1] = size & 0x7F | 0x80
            self._buffer[start:start] = b"\0"
            start += 1
            size >>= 7
        self._buffer[start - 1] = size

    def take(self) -> bytes:
        """Returns what was written, and starts again."""
        encoded = bytes(self._buffer)
        self._buffer = bytearray()
        return encoded

    def _varint(self, value: int) -> None:
        while value > 0x7F:
            self._buffer.append(value & 0x7F | 0x80)
            value >>= 7
        self._buffer.append(value)


def repeated(number: int, messages: list[bytes]) -> bytes:
    """Returns encoded messages as a repeated field."""
    writer = Writer()
    for message in messages:
        writer.data(number, message)
    return writer.take()


def field_size(number: int, size: int) -> int:
    """Returns the encoded size of a length-delimited field whose contents have `size` bytes."""
    total = size + (2 if number < 16 else 3)
    while size > 0x7F:
        total += 1
        size >>= 7
    return total
