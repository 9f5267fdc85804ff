"""Bounds on the CPU time and memory that parsing one request may take.

The cost of a request depends on how many values it holds, not on its size: 4 MiB hold a million empty
objects. Values are therefore counted before a parser sees them, and expensive work runs on one worker
thread, where it cannot block the event loop.
"""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from typing import Any, TypeVar, cast

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import DecodeError, Message

from kvraft.api.reasons import Reason
from kvraft.client.errors import InvalidArgument
from kvraft.proxy.budget import SMALL_BYTES_MAX, too_large
from kvraft.proxy.problems import Problem

VALUES_MAX = 16_384
"""Per request: about twice as many as the largest batch that a node accepts."""
TRIVIAL_BYTES_MAX = 2_048
"""Input up to this size is cheap to parse, whatever it holds."""
_INLINE_VALUES_MAX = 512
_VARINT_BYTES_MAX = 10
_VARINT, _LENGTH_DELIMITED = 0, 2
_FIXED_BYTES = {1: 8, 5: 4}
"""By protobuf wire type."""
_STRINGS = (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES)
_GZIP_OR_ZLIB = zlib.MAX_WBITS | 32

_worker = ThreadPoolExecutor(1, thread_name_prefix="parser")

ResultT = TypeVar("ResultT")
MessageT = TypeVar("MessageT", bound=Message)


def invalid(what: str) -> InvalidArgument:
    """Returns the error for a malformed request."""
    return InvalidArgument(what, reason="INVALID_ARGUMENT", violations=())


async def off_loop(work: Callable[..., ResultT], *arguments: Any) -> ResultT:
    """Runs expensive parsing on the worker thread."""
    return await asyncio.get_running_loop().run_in_executor(_worker, work, *arguments)


def _too_many_values() -> InvalidArgument:
    return invalid(f"the request holds more than {VALUES_MAX:,} values; split it into smaller requests")


# --- JSON -------------------------------------------------------------------------------------


def is_cheap_json(text: bytes) -> bool:
    """Returns whether a text can be parsed on the event loop."""
    if len(text) <= TRIVIAL_BYTES_MAX:
        return True
    return len(text) <= SMALL_BYTES_MAX and _separators(text) <= _INLINE_VALUES_MAX


def check_json(text: bytes) -> None:
    """Raises InvalidArgument if a text holds too many values. Punctuation inside strings does not count."""
    if len(text) <= VALUES_MAX or _separators(text) <= VALUES_MAX:
        return
    text = text.replace(b"\\\\", b"").replace(b'\\"', b"")
    if text.count(b'"') > 4 * VALUES_MAX or _separators(b"".join(text.split(b'"')[::2])) > VALUES_MAX:
        raise _too_many_values()


def _separators(text: bytes) -> int:
    return text.count(b",") + text.count(b"{") + text.count(b"[")


# --- protobuf ---------------------------------------------------------------------------------


class Scanner:
    """Walks encoded protobuf without building messages: protobuf's parser has no allocation limit."""

    def __init__(self, values_max: int = VALUES_MAX) -> None:
        self._values_left = values_max

    def fields(self, data: memoryview) -> Iterator[tuple[int, int | memoryview]]:
        """Yields the number and value of each varint or length-delimited field. Raises InvalidArgument."""
        position, end = 0, len(data)
        while position < end:
            self._count(1)
            key, position = _varint(data, position)
            if key & 7 == _VARINT:
                value, position = _varint(data, position)
                yield key >> 3, value
            elif key & 7 == _LENGTH_DELIMITED:
                size_bytes, start = _varint(data, position)
                position = start + size_bytes
                yield key >> 3, data[start:position]
            else:
                position += _FIXED_BYTES.get(key & 7, 0)

    def check(self, message: Descriptor, data: bytes) -> None:
        """Counts the values of a message and of all nested ones. Raises InvalidArgument."""
        pending = [(message, memoryview(data))]
        while pending:
            message, encoded = pending.pop()
            containers = _containers(message)
            for number, value in self.fields(encoded):
                if number in containers and isinstance(value, memoryview):
                    if (nested := containers[number]) is None:
                        self._count(len(value) // _VARINT_BYTES_MAX)
                    else:
                        pending.append((nested, value))

    def _count(self, values: int) -> None:
        self._values_left -= values
        if self._values_left < 0:
            raise _too_many_values()


@cache
def _containers(message: Descriptor) -> Mapping[int, Descriptor | None]:
    """Returns the fields that hold a message, or (None) packed numbers."""
    return {field.number: field.message_type for field in message.fields if field.type not in _STRINGS}


def _varint(data: memoryview, position: int) -> tuple[int, int]:
    """Returns a number and the position after it."""
    value = shift = 0
    while position < len(data) and shift < 7 * _VARINT_BYTES_MAX:
        byte = data[position]
        value |= (byte & 0x7F) << shift
        position, shift = position + 1, shift + 7
        if byte < 0x80:
            return value & 0xFFFF_FFFF_FFFF_FFFF, position
    raise invalid("the request is not valid protobuf")


async def decode(kind: type[MessageT], data: bytes) -> MessageT:
    """Parses a binary request. Raises InvalidArgument."""
    if len(data) > TRIVIAL_BYTES_MAX:
        descriptor = cast(Descriptor, kind.DESCRIPTOR)
        try:
            Scanner(_INLINE_VALUES_MAX).check(descriptor, data)
        except InvalidArgument:
            await off_loop(Scanner().check, descriptor, data)
    try:
        return kind.FromString(data)
    except DecodeError:
        raise invalid(f"the request is not a valid {kind.__name__}; nothing was applied") from None


# --- compression ------------------------------------------------------------------------------


async def decompress(data: bytes, encoding: bytes, size_bytes_max: int) -> bytes:
    """Decompresses a request to at most `size_bytes_max`. Raises Problem, RequestError and
    InvalidArgument."""
    if encoding not in (b"gzip", b"deflate"):
        what = f"the encoding {encoding.decode('latin-1')[:50]!r} is not supported; use gzip or deflate"
        raise Problem(415, Reason.UNIMPLEMENTED.name, what, headers={"Accept-Encoding": "gzip, deflate"})
    result = None
    if len(data) <= SMALL_BYTES_MAX:
        result = _inflate(data, min(size_bytes_max, SMALL_BYTES_MAX))
    if result is None:
        result = await off_loop(_inflate, data, size_bytes_max)
    if result is None:
        raise too_large(size_bytes_max)
    return result


def _inflate(data: bytes, size_bytes_max: int) -> bytes | None:
    """Returns None if the result would exceed the limit."""
    inflater = zlib.decompressobj(_GZIP_OR_ZLIB)
    try:
        result = inflater.decompress(data, size_bytes_max + 1)
    except zlib.error:
        result = b""
    if len(result) > size_bytes_max:
        return None
    if not inflater.eof or inflater.unused_data:
        raise invalid("the request is not one complete gzip or deflate stream")
    return result
