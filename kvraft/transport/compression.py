"""Decompresses received messages. A node sends none that is compressed."""

from __future__ import annotations

import asyncio
import zlib
from concurrent.futures import ThreadPoolExecutor
from functools import cache

import grpc

from kvraft.transport.fields import StatusError
from kvraft.transport.limits import SMALL_MESSAGE_BYTES

IDENTITY = b"identity"
WINDOW_BITS = {b"gzip": 16 + zlib.MAX_WBITS, b"deflate": zlib.MAX_WBITS}
"""The zlib format of each supported `grpc-encoding`."""


async def decompress(message: bytes, encoding: bytes, size_max: int) -> bytes:
    """Returns the message, or its first `size_max + 1` bytes if it is larger. Raises StatusError.

    Large messages are inflated in a thread, so that a compression bomb does not delay the event loop."""
    if encoding not in WINDOW_BITS:
        raise StatusError(grpc.StatusCode.INTERNAL, "a message is compressed, but grpc-encoding is not set")
    small_max = min(size_max, SMALL_MESSAGE_BYTES)
    if len(message) <= small_max and len(small := _inflate(message, encoding, small_max)) <= small_max:
        return small
    return await asyncio.get_running_loop().run_in_executor(_thread(), _inflate, message, encoding, size_max)


def _inflate(message: bytes, encoding: bytes, size_max: int) -> bytes:
    """Inflates at most `size_max + 1` bytes, which detects an oversized message without allocating it. Raises
    StatusError for invalid, truncated or trailing data."""
    inflater = zlib.decompressobj(WINDOW_BITS[encoding])
    try:
        inflated = inflater.decompress(message, size_max + 1)
        if len(inflated) > size_max or (inflater.eof and not inflater.unused_data):
            return inflated
    except zlib.error:
        pass
    raise StatusError(grpc.StatusCode.INTERNAL, f"a message is not valid {encoding.decode()} data")


@cache
def _thread() -> ThreadPoolExecutor:
    """Returns the single inflating thread, which limits decompression to one core."""
    return ThreadPoolExecutor(1, thread_name_prefix="kvraft-inflate")
