"""Bounds on the CPU time and memory that parsing one request may take.

The cost of a request depends on how many values it holds, not on its size: 4 MiB hold a million empty
objects. Values are therefore counted before a parser sees them: those of JSON here, and those of protobuf by
`kvraft.api.request_limits`. Expensive work runs on one worker thread, where it cannot block the event loop.
"""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

from google.protobuf.message import Message

from kvraft.api import request_limits
from kvraft.api.errors import RequestError
from kvraft.api.limits import REQUEST_VALUES_MAX
from kvraft.api.reasons import Reason
from kvraft.client.errors import FieldViolation, InvalidArgument
from kvraft.proxy.budget import SMALL_BYTES_MAX, too_large
from kvraft.proxy.problems import Problem

TRIVIAL_BYTES_MAX = 2_048
"""Input up to this size is cheap to parse, whatever it holds."""
_INLINE_VALUES_MAX = 512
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


# --- JSON -------------------------------------------------------------------------------------


def is_cheap_json(text: bytes) -> bool:
    """Returns whether a text can be parsed on the event loop."""
    if len(text) <= TRIVIAL_BYTES_MAX:
        return True
    return len(text) <= SMALL_BYTES_MAX and _separators(text) <= _INLINE_VALUES_MAX


def check_json(text: bytes, values_max: int = REQUEST_VALUES_MAX) -> None:
    """Raises InvalidArgument if a text holds too many values. Punctuation inside strings does not count."""
    if len(text) <= values_max or _separators(text) <= values_max:
        return
    text = text.replace(b"\\\\", b"").replace(b'\\"', b"")
    has_many_strings = text.count(b'"') > 4 * values_max
    if has_many_strings or _separators(b"".join(text.split(b'"')[::2])) > values_max:
        raise invalid(f"the request holds more than {values_max:,} values; split it into smaller requests")


def _separators(text: bytes) -> int:
    return text.count(b",") + text.count(b"{") + text.count(b"[")


# --- protobuf ---------------------------------------------------------------------------------


def decode(kind: type[MessageT], data: bytes) -> MessageT:
    """Checks and parses a binary request. Raises InvalidArgument."""
    return checked(request_limits.parser(kind), data)


def checked(check: Callable[..., ResultT], *arguments: Any) -> ResultT:
    """Calls a function of `request_limits`. Raises InvalidArgument."""
    try:
        return check(*arguments)
    except RequestError as error:
        violations = (FieldViolation(error.field, str(error)),) if error.field else ()
        raise InvalidArgument(str(error), reason=error.reason.name, violations=violations) from None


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
