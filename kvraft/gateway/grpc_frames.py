"""gRPC over ASGI: each message has a 5-byte prefix with its length, and the status follows in trailers."""

from __future__ import annotations

import base64
import re
import struct
from collections.abc import Iterable, Mapping
from urllib.parse import quote

import grpc
from starlette.types import Scope, Send

from kvraft.api.errors import RequestError
from kvraft.proxy.budget import Upload, too_large
from kvraft.proxy.parsing import decompress, invalid
from kvraft.wire.status import to_status

MEDIA_TYPE = b"application/grpc"
_PREFIX = struct.Struct(">BI")
"""Whether it is compressed, and the length of the message behind it."""
PREFIX_BYTES = _PREFIX.size
_TIMEOUT = re.compile(rb"([0-9]{1,19})([HMSmun])")
"""The specification allows 8 digits, but some clients send more."""
_TIMEOUT_S_MAX = 365 * 24 * 3_600.0
"""A caller may name ten thousand years, which gRPC would take for a time that has passed."""
_UNITS_S = {b"H": 3_600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
_MEDIA_TYPES = (MEDIA_TYPE, MEDIA_TYPE + b"+proto")
HEADERS = [(b"content-type", MEDIA_TYPE), (b"grpc-accept-encoding", b"identity,deflate,gzip")]
START = {"type": "http.response.start", "status": 200, "headers": HEADERS, "trailers": True}
"""The start of a response with trailers."""

Headers = list[tuple[bytes, bytes]]


def media_type_of(headers: Mapping[bytes, bytes]) -> bytes:
    """Returns the Content-Type in lower case, without parameters."""
    return headers.get(b"content-type", b"").partition(b";")[0].strip().lower()


def is_grpc(scope: Scope, headers: Mapping[bytes, bytes]) -> bool:
    """Returns whether a request is native gRPC, on a connection that can carry its status in trailers."""
    return (
        media_type_of(headers) in _MEDIA_TYPES
        and scope["method"] == "POST"
        and "http.response.trailers" in scope.get("extensions", ())
    )


def timeout_s(headers: Mapping[bytes, bytes]) -> float | None:
    """Returns the caller's timeout, if it has one. Raises InvalidArgument."""
    if (text := headers.get(b"grpc-timeout")) is None:
        return None
    if (match := _TIMEOUT.fullmatch(text)) is None:
        raise invalid("grpc-timeout must be a number followed by H, M, S, m, u or n")
    return min(max(0.001, int(match[1]) * _UNITS_S[match[2]]), _TIMEOUT_S_MAX)


def framed(message: bytes) -> bytes:
    """Returns a message as it travels."""
    return _PREFIX.pack(False, len(message)) + message


async def next_message(upload: Upload, headers: Mapping[bytes, bytes], size_bytes_max: int) -> bytes | None:
    """Returns the next message of a stream, or None at its end. It stays charged until the next call."""
    buffer = upload.buffer
    upload.charge(len(buffer))
    if not await upload.fill(PREFIX_BYTES):
        if buffer:
            raise invalid("the stream ends in the middle of a message")
        return None
    flag, size_bytes = _PREFIX.unpack_from(buffer)
    if size_bytes > size_bytes_max:
        raise too_large(size_bytes_max)
    end = PREFIX_BYTES + size_bytes
    if not await upload.fill(end):
        raise invalid("the stream ends in the middle of a message")
    message = bytes(memoryview(buffer)[PREFIX_BYTES:end])
    del buffer[:end]
    if flag:
        message = await decompress(message, _encoding(flag, headers), size_bytes_max)
    upload.charge(len(buffer) + 2 * len(message))  # gRPC copies it while forwarding
    return message


async def only_message(upload: Upload, headers: Mapping[bytes, bytes], size_bytes_max: int) -> bytes:
    """Returns the message of a unary call."""
    body = await upload.read_all(size_bytes_max, PREFIX_BYTES)
    flag, size_bytes = _PREFIX.unpack_from(body) if len(body) >= PREFIX_BYTES else (0, 0)
    if size_bytes > size_bytes_max:
        raise too_large(size_bytes_max)
    if len(body) != PREFIX_BYTES + size_bytes:
        raise invalid("a unary call needs exactly one complete message; nothing was applied")
    body = body[PREFIX_BYTES:]
    return await decompress(body, _encoding(flag, headers), size_bytes_max) if flag else body


def _encoding(flag: int, headers: Mapping[bytes, bytes]) -> bytes:
    """Returns the encoding of a message whose compression flag is set. Raises InvalidArgument."""
    if flag != 1 or (encoding := headers.get(b"grpc-encoding", b"identity")) == b"identity":
        raise invalid("a message's compression flag must be 0, or 1 with a grpc-encoding header")
    return encoding


async def refuse(send: Send, error: RequestError) -> None:
    """Answers a call with a failure and nothing else."""
    # With nothing behind them they are headers and trailers in one.
    await send({"type": "http.response.start", "status": 200, "headers": [*HEADERS, *trailers_of(error)]})
    await send({"type": "http.response.body", "body": b""})


def trailers_of(error: RequestError) -> Headers:
    """Returns a failure as it stands behind the last message."""
    status = to_status(error)
    return trailers(status.code, status.details, status.trailing_metadata or ())


def trailers(code: grpc.StatusCode, details: str, metadata: Iterable[tuple[str, str | bytes]]) -> Headers:
    """Returns a status as it stands behind the last message."""
    headers: Headers = [(b"grpc-status", b"%d" % code.value[0])]
    if details:
        headers.append((b"grpc-message", quote(details.strip(), safe=" !#$&'()*+,/:;=?@[]~").encode()))
    for name, value in metadata:
        told = base64.b64encode(value).rstrip(b"=") if isinstance(value, bytes) else value.encode()
        headers.append((name.encode(), told))
    return headers
