"""Recognizes extended CONNECT requests (RFC 8441) in HPACK header blocks, without decoding their strings.

A decoder in Python would double the cost of a gRPC call. This one skips every block until one spells out
`:protocol`.
"""

from __future__ import annotations

_PLAIN, _HUFFMAN = b"\x09:protocol", b"\x87\xb9\x5d\x87\x49\xc8\x7a\x3f"
"""The two encodings of the name, with their length."""
_FIRST_DYNAMIC_INDEX = 62
_ALL_ENTRIES = (1 << 128) - 1
"""The dynamic table has 4,096 bytes, and an entry takes at least 32."""
_INDEXED, _INSERTED, _TABLE_SIZE = 0x80, 0x40, 0x20


class ConnectHeaders:
    """Must see all header blocks of a connection, in order."""

    __slots__ = ("_entries",)

    def __init__(self) -> None:
        self._entries = 0
        """A bit for each entry of the dynamic table that is named `:protocol`; the newest is the lowest.
        Evictions do not change the index of other entries, so their sizes are not needed."""

    def has_protocol(self, block: bytes | bytearray) -> bool:
        """Returns whether a block has the field `:protocol`."""
        if not (self._entries or _PLAIN in block or _HUFFMAN in block):
            return False
        found, at = False, 0
        try:
            while at < len(block):
                is_protocol, at = self._field(block, at)
                found |= is_protocol
        except IndexError:  # the HTTP server ends the connection
            return False
        return found

    def _field(self, block: bytes | bytearray, at: int) -> tuple[bool, int]:
        """Returns whether a field is `:protocol`, and its end."""
        first = block[at]
        if first >= _INDEXED:
            index, at = _integer(block, at, 0x7F)
            return self._is_protocol(index), at
        if _TABLE_SIZE <= first < _INSERTED:
            return False, _integer(block, at, 0x1F)[1]
        index, at = _integer(block, at, 0x3F if first >= _INSERTED else 0x0F)
        is_protocol = self._is_protocol(index) if index else block.startswith((_PLAIN, _HUFFMAN), at)
        if first >= _INSERTED:
            self._entries = (self._entries << 1 | is_protocol) & _ALL_ENTRIES
        for _ in range(1 if index else 2):
            length, at = _integer(block, at, 0x7F)
            at += length
        return is_protocol, at

    def _is_protocol(self, index: int) -> bool:
        return index >= _FIRST_DYNAMIC_INDEX and bool(self._entries >> (index - _FIRST_DYNAMIC_INDEX) & 1)


def _integer(block: bytes | bytearray, at: int, prefix: int) -> tuple[int, int]:
    """Returns an integer (RFC 7541, 5.1) and its end. Raises IndexError."""
    if (value := block[at] & prefix) < prefix:
        return value, at + 1
    for shift in range(0, 70, 7):
        at += 1
        value += (block[at] & 0x7F) << shift
        if block[at] < 0x80:
            return value, at + 1
    raise IndexError
